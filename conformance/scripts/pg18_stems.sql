-- start: --postgres-version 18
-- The stemmers have the rules of the cluster's version.
select word, ts_lexize((language || '_stem')::regdictionary, word) from (values
    ('english', 'added erring inned all'),
    ('french', 'thaïlandaise taïwanaises d''israël l''aménagement qu''il jusqu''ici naïvement française bijoux'),
    ('german', 'bäuerin schmunzeln system coelestis planet arbeitete geleitetes gebiets'),
    ('greek', 'ίσα ίσας'),
    ('italian', 'divano parlavano'),
    ('romanian', 'abanoși reacţie'),
    ('swedish', 'generöst avlöste förtröstandet huset husets frihet'),
    ('turkish', 'bolivya''dan a''ya kitapları')
) samples (language, words), string_to_table(words, ' ') word;
create extension unaccent;
select unaccent('é 𝐀𝐁𝐂 ℃ ½ ⅓ ™ ℌ ㎏'), ts_lexize('unaccent', '𝐀é');

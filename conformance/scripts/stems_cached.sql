-- The same words, in turn for several stemmers.
SELECT language, to_tsvector(language::regconfig, 'Generalizations continuellement häuser internationalisationsmaßnahmen added')
FROM generate_series(1, 2) round, unnest('{english, french, german, danish, finnish}'::text[]) language ORDER BY round, language;

-- Up to format 7, substring(... SIMILAR ...) took its character classes from the arguments' collation outside of queries.
-- Of 'aéb1' under "C" it gave 'a', and not 'aéb'.
\set letters 'SIMILAR ''#"[[:alpha:]]+#"%'' ESCAPE ''#'''
CREATE FUNCTION first_word(w text) RETURNS text IMMUTABLE LANGUAGE plpgsql
    AS $$ BEGIN RETURN substring(w SIMILAR '#"#w+#"%' ESCAPE '#'); END $$;
CREATE FUNCTION wrapper(w text) RETURNS text IMMUTABLE LANGUAGE sql AS 'SELECT public.first_word(w)';
CREATE DOMAIN bytes AS text COLLATE "C";
CREATE DOMAIN short AS bytes CHECK (substring(VALUE :letters) = 'a');

CREATE TABLE word (
    w text COLLATE "C" CHECK (substring(w :letters) = 'a'),
    s short,
    stored text GENERATED ALWAYS AS (substring(w :letters)) STORED,
    by_default text DEFAULT substring('aéb1' COLLATE "C" :letters),
    is_marked boolean,
    CONSTRAINT no_class CHECK (substring(w SIMILAR '#"_#"%' ESCAPE '#') = 'a'));
CREATE FUNCTION mark() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN new.is_marked := true; RETURN new; END';
CREATE TRIGGER mark BEFORE INSERT ON word FOR EACH ROW WHEN (substring(new.w :letters) = 'a') EXECUTE FUNCTION mark();
INSERT INTO word (w, s) VALUES ('aéb1', 'aéb1');
CREATE VIEW shown AS SELECT substring(w :letters) FROM word;
CREATE PUBLICATION filtered FOR TABLE word WHERE (substring(w :letters) = 'a') WITH (publish = 'insert');

CREATE TABLE indexed (w text COLLATE "C"); INSERT INTO indexed VALUES ('aéb1');
CREATE UNIQUE INDEX direct ON indexed (substring(w :letters));
CREATE INDEX partial ON indexed (w) WHERE substring(w :letters) = 'aéb';
CREATE INDEX indirect ON indexed (wrapper(w));

CREATE TABLE parted (w text COLLATE "C") PARTITION BY LIST (substring(w :letters));
CREATE TABLE parted_a PARTITION OF parted FOR VALUES IN ('a');
CREATE TABLE parted_rest PARTITION OF parted DEFAULT;
INSERT INTO parted VALUES ('aéb1');

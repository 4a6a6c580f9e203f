-- Definitions in one schema name every kind of object in another. Several have the name of a built-in one.
CREATE SCHEMA "Far";
SET search_path = "Far", pg_catalog;
CREATE COLLATION "POSIX" FROM "C";
CREATE COLLATION anycase (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
CREATE TYPE mood AS ENUM ('low', 'high');
CREATE TYPE pair AS (a int, b text COLLATE anycase);
CREATE DOMAIN code AS text COLLATE "POSIX";
CREATE SEQUENCE counter;
CREATE TABLE parent (id int PRIMARY KEY);
CREATE FUNCTION abs(int) RETURNS int IMMUTABLE RETURN $1;
CREATE FUNCTION same(int, int) RETURNS bool IMMUTABLE STRICT LANGUAGE internal AS 'int4eq';
CREATE FUNCTION plus(int, int) RETURNS int IMMUTABLE RETURN $1 + $2;
CREATE FUNCTION rank_of(mood) RETURNS int IMMUTABLE RETURN 1;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE OPERATOR === (FUNCTION = same, LEFTARG = int, RIGHTARG = int, COMMUTATOR = ===);
CREATE OPERATOR !! (FUNCTION = abs, RIGHTARG = int);
CREATE OPERATOR CLASS int4_ops FOR TYPE int USING hash AS OPERATOR 1 ===, FUNCTION 1 hashint4(int), FUNCTION 2 hashint4extended(int, bigint);
-- Optional members are dumped with the family.
CREATE OPERATOR CLASS wide_ops FOR TYPE bigint USING btree
    AS OPERATOR 1 <, OPERATOR 1 < (bigint, int), FUNCTION 1 btint8cmp(bigint, bigint), FUNCTION 1 btint84cmp(bigint, int);
CREATE FUNCTION alike(oid) RETURNS bool IMMUTABLE RETURN true;
CREATE OPERATOR CLASS small_ops FOR TYPE smallint USING btree AS FUNCTION 1 btint2cmp(smallint, smallint), FUNCTION 4 alike(oid);
CREATE OPERATOR CLASS list_ops FOR TYPE int[] USING gin
    AS OPERATOR 1 && (anyarray, anyarray), FUNCTION 1 btint4cmp(int, int), FUNCTION 2 ginarrayextract(anyarray, internal, internal), STORAGE int;
CREATE AGGREGATE sum(int) (SFUNC = plus, STYPE = int);
CREATE TEXT SEARCH DICTIONARY simple (TEMPLATE = simple);
CREATE TEXT SEARCH CONFIGURATION english (COPY = simple);
CREATE EXTENSION pg_trgm;
CREATE EXTENSION tsm_system_rows;

SET search_path = public, "Far", pg_catalog;
CREATE CAST (mood AS int) WITH FUNCTION rank_of;
CREATE DOMAIN short AS code COLLATE anycase DEFAULT 'x'::code CHECK (abs(length(VALUE)) === 1);
CREATE TYPE span AS RANGE (SUBTYPE = text, COLLATION = "POSIX");
CREATE TABLE item (
    id int DEFAULT nextval('counter') REFERENCES parent,
    name text CHECK (name COLLATE "POSIX" > ''),
    label text COLLATE anycase,
    feels mood[] DEFAULT ARRAY['low'::mood],
    two pair DEFAULT ROW(1, 'b')::pair,
    words tsvector GENERATED ALWAYS AS (to_tsvector('english', name)) STORED,
    EXCLUDE USING btree (name COLLATE "POSIX" WITH =),
    EXCLUDE USING hash (id int4_ops WITH ===) WHERE (id === 1)
);
CREATE UNIQUE INDEX ON item (name COLLATE anycase);
CREATE INDEX ON item (abs(id), lower(name) COLLATE "POSIX" DESC, (!! id)) WHERE id === ANY ('{1}');
CREATE INDEX ON item USING gist (name gist_trgm_ops (siglen = 16));
CREATE STATISTICS item_statistics ON abs(id), (name COLLATE "POSIX" || 'x') FROM item;
CREATE TABLE child () INHERITS (parent);
CREATE TABLE typed OF pair;
CREATE TABLE by_range (word text, n int) PARTITION BY RANGE (word COLLATE "POSIX", abs(n));
CREATE TABLE by_hash (n int) PARTITION BY HASH (n int4_ops);
CREATE TABLE by_list (m mood) PARTITION BY LIST (m);
CREATE TABLE low PARTITION OF by_list FOR VALUES IN ('low');
CREATE TRIGGER touch BEFORE UPDATE ON item FOR EACH ROW WHEN (OLD.id === abs(NEW.id)) EXECUTE FUNCTION touch();
CREATE CONSTRAINT TRIGGER later AFTER INSERT ON item FROM parent FOR EACH ROW EXECUTE FUNCTION touch();
CREATE POLICY own ON item USING (id === ANY (SELECT abs(id) FROM parent));
CREATE RULE copy AS ON INSERT TO child DO INSERT INTO item (name) VALUES ('x') ON CONFLICT (name COLLATE anycase) DO NOTHING;
CREATE VIEW totals AS SELECT sum(id) AS total, sum(id) OVER () AS running FROM parent TABLESAMPLE system_rows (1) GROUP BY id;
CREATE VIEW constants AS SELECT 'mood'::regtype::text AS t, 'abs(int)'::regprocedure::text AS f, '===(int,int)'::regoperator::text AS o,
    'simple'::regdictionary::text AS d, 'anycase'::regcollation::text AS c, 'low'::mood::int AS n;
CREATE VIEW records AS SELECT * FROM json_to_record('{}') AS r (m mood, t text COLLATE anycase), abs(1) ORDER BY t COLLATE "POSIX";
CREATE FUNCTION pick(m mood DEFAULT 'low', n int DEFAULT abs(1)) RETURNS TABLE (c code) BEGIN ATOMIC SELECT 'x'::code FROM parent WHERE id === n; END;
CREATE AGGREGATE total(int) (SFUNC = plus, STYPE = int, FINALFUNC = abs);
CREATE OPERATOR <=> (FUNCTION = same, LEFTARG = int, RIGHTARG = int, NEGATOR = ===);
CREATE TEXT SEARCH CONFIGURATION own (PARSER = default);
ALTER TEXT SEARCH CONFIGURATION own ADD MAPPING FOR word WITH simple;
INSERT INTO parent VALUES (1);
INSERT INTO item (name) VALUES ('otter');

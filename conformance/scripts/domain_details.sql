-- In a domain's check, VALUE has the collation of the base type.
CREATE DOMAIN early AS text COLLATE "und-x-icu" CHECK (VALUE < 'a');
SELECT 'B'::early;
SELECT ''::early;
CREATE DOMAIN earlier AS early COLLATE "C" CHECK (VALUE < 'b');
SELECT 'C'::earlier;
SELECT 'A'::earlier;
SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE contypid = 'early'::regtype;

-- Inside an array or a row, a domain is hashed and ordered as its base type.
CREATE DOMAIN code AS char(4);
CREATE DOMAIN vector AS oidvector;
CREATE TYPE pair AS (c code, v vector);
SELECT hash_array(ARRAY['a'::code]) = hash_array(ARRAY['a'::char(4)]) AS codes,
    hash_record(('a', '1 2')::pair) = hash_record(('a'::char(4), '1 2'::oidvector)) AS pairs;
CREATE TABLE spread (p pair) PARTITION BY HASH (p);
CREATE TABLE spread_0 PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE spread_1 PARTITION OF spread FOR VALUES WITH (MODULUS 2, REMAINDER 1);
INSERT INTO spread SELECT (c, v::oidvector)::pair FROM unnest('{a,b,c}'::text[]) c, unnest('{9,1 2,1 1 1}'::text[]) v;
SELECT tableoid::regclass, p FROM spread ORDER BY p;
CREATE TABLE keyed (p pair PRIMARY KEY);
INSERT INTO keyed TABLE spread;
INSERT INTO keyed VALUES (('a', '9'));
CLUSTER keyed USING keyed_pkey;
SELECT p FROM keyed WHERE (p).c = 'a';
SELECT count(*) FROM keyed WHERE p < ('a', '1 2')::pair;
CREATE TABLE pointing (p pair REFERENCES keyed);
INSERT INTO pointing VALUES (('b', '1 2'));
INSERT INTO pointing VALUES (('b', '2 1'));

-- Unlike an array, a vector has an immutable text form.
CREATE TABLE signatures (o oidvector, i int2vector);
CREATE INDEX ON signatures ((o::text), (i::text), (o::text::oidvector));

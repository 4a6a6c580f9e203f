-- Up to format 6, libc's locales had ICU's order, and citext and jsonb that of code points. Each row and bound here
-- would be out of order under glibc's.
CREATE DATABASE english TEMPLATE template0 LOCALE 'en_US.UTF-8';
CREATE DATABASE unfilled TEMPLATE template0 LOCALE 'en_US.UTF-8';
CREATE DATABASE swedish TEMPLATE template0 LOCALE_PROVIDER icu ICU_LOCALE 'sv';
CREATE TABLE built_in (w text COLLATE "en_US" PRIMARY KEY CHECK (w < 'b'));
INSERT INTO built_in VALUES ('_z'), ('a');

\c swedish
CREATE EXTENSION citext;
CREATE TABLE words (c citext UNIQUE, j jsonb UNIQUE);
INSERT INTO words VALUES ('Z', '"Z"'), ('é', '"a"');

\c english
CREATE EXTENSION citext;
CREATE COLLATION german (locale = 'de_DE.UTF-8');
CREATE TABLE words (
    w text PRIMARY KEY,
    named text COLLATE german UNIQUE,
    built_in text COLLATE "en_US" UNIQUE,
    c citext UNIQUE,
    j jsonb UNIQUE
);
INSERT INTO words SELECT w, w, w, w, to_jsonb(w) FROM unnest('{_zone,de Wit,Dean,émile,Zoe}'::text[]) w;
CREATE TABLE pairs (a text, b text, CHECK (a < b), CHECK (a < b COLLATE german), CHECK (a < b COLLATE "en_US"));
INSERT INTO pairs VALUES ('jo_z', 'joan');
CREATE TABLE by_text (k text) PARTITION BY RANGE (k);
CREATE TABLE by_text_1 PARTITION OF by_text FOR VALUES FROM ('_z') TO ('b');
CREATE TABLE by_citext (k citext CHECK (k > 'z')) PARTITION BY RANGE (k);
CREATE TABLE by_citext_1 PARTITION OF by_citext FOR VALUES FROM ('z') TO ('ü');
CREATE TABLE by_jsonb (k jsonb CHECK (k < '"a"')) PARTITION BY RANGE (k);
CREATE TABLE by_jsonb_1 PARTITION OF by_jsonb FOR VALUES FROM ('"B"') TO ('"a"');
INSERT INTO by_text VALUES ('_zone');
INSERT INTO by_citext VALUES ('é');
INSERT INTO by_jsonb VALUES ('"Z"');

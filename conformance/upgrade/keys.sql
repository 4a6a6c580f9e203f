-- Up to format 4, jsonb had another hash, and the key of an oidvector had its lower bound.
CREATE TYPE tagged AS (doc jsonb, n int);
CREATE DOMAIN document AS jsonb;
CREATE TABLE docs AS SELECT jsonb_build_object('n', n) AS k FROM generate_series(1, 20) n UNION ALL VALUES ('{}'::jsonb), ('[]'), ('1'), ('null');
CREATE TABLE plain (k jsonb PRIMARY KEY) PARTITION BY HASH (k);
CREATE TABLE in_domain (k document) PARTITION BY HASH (k);
CREATE TABLE in_array (k jsonb[]) PARTITION BY HASH (k);
CREATE TABLE in_row (k tagged) PARTITION BY HASH (k);
CREATE TABLE computed (k text) PARTITION BY HASH (length(k), (k::jsonb));
CREATE TABLE unaffected (k text[]) PARTITION BY HASH (k);
SELECT format('CREATE TABLE %s_%s PARTITION OF %1$s FOR VALUES WITH (MODULUS 3, REMAINDER %2$s)', name, n)
FROM unnest('{plain,in_domain,in_array,in_row,computed,unaffected}'::text[]) name, generate_series(0, 2) n \gexec
INSERT INTO plain TABLE docs;
INSERT INTO in_domain TABLE docs;
INSERT INTO in_array SELECT ARRAY[k] FROM docs;
INSERT INTO in_row SELECT (k, 1)::tagged FROM docs;
INSERT INTO computed TABLE docs;
INSERT INTO unaffected SELECT ARRAY[k::text] FROM docs;
CREATE INDEX ON docs USING hash (k);
CREATE INDEX ON docs (jsonb_hash_extended(k, 1));
CREATE FUNCTION digest(jsonb) RETURNS bigint IMMUTABLE RETURN jsonb_hash_extended($1, 2);
CREATE FUNCTION fingerprint(jsonb) RETURNS bigint IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN public.DIGEST($1); END';
CREATE INDEX ON docs (fingerprint(k));
CREATE INDEX ON in_array USING hash (k);

CREATE TABLE signatures (k oidvector PRIMARY KEY);
CREATE INDEX ON signatures USING gin ((ARRAY[k]));
INSERT INTO signatures VALUES (''), ('16'), (ARRAY[23, 25]::oidvector);
-- Its index cannot be built again until one row has gone.
CREATE TABLE twins (id int, k oidvector UNIQUE);
INSERT INTO twins VALUES (1, '23 25'), (2, ARRAY[23, 25]::oidvector);

CREATE VIEW shown AS SELECT k AS "{k}" FROM twins;
CREATE RULE kept AS ON DELETE TO shown DO INSTEAD SELECT 'kept' AS "((";

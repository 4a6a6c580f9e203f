-- Clients tell errors apart by their SQLSTATE, which the other scripts do not show.
\set VERBOSITY sqlstate
CREATE TYPE name_pair AS (first text, last text);
CREATE TABLE coded (a int, twice int GENERATED ALWAYS AS (a * 2) STORED, who name_pair, c text COLLATE "C", p text COLLATE "de-x-icu");
CREATE VIEW coded_view AS SELECT who FROM coded;
CREATE TABLE coded_parts (a int) PARTITION BY RANGE (a);
ALTER TABLE coded ALTER a TYPE bigint;
CREATE TABLE coded_part PARTITION OF coded_parts FOR VALUES FROM (NULL) TO (1);
UPDATE coded SET who.* = NULL;
SELECT (who).* IS NULL FROM coded;
REFRESH MATERIALIZED VIEW coded;
CREATE TABLE coded_mixed AS SELECT c || p FROM coded;
SELECT * FROM coded_view TABLESAMPLE SYSTEM (1);
DROP VIEW coded_view;
DROP TABLE coded, coded_parts;
DROP TYPE name_pair;

DROP TABLE obsolete;
CREATE TABLE IF NOT EXISTS rates ();
CREATE OR REPLACE FUNCTION total() RETURNS text LANGUAGE sql AS 'SELECT sum(weight)::text FROM @extschema@.rates';

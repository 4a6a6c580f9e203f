\echo This line is for psql. \quit
CREATE TABLE IF NOT EXISTS rates (id serial PRIMARY KEY, name citext, weight grams, is_standard bool DEFAULT false);
INSERT INTO rates (name, weight, is_standard) VALUES ('letter', 20, true);
SELECT pg_extension_config_dump('rates', 'WHERE NOT is_standard');
SELECT pg_extension_config_dump('rates_id_seq', '');
GRANT SELECT, UPDATE (weight) ON rates TO PUBLIC;
CREATE OR REPLACE FUNCTION total() RETURNS text LANGUAGE sql AS 'SELECT ''old''';
CREATE OR REPLACE VIEW origin AS SELECT '@extowner@'::text AS owner;
CREATE TABLE obsolete AS SELECT current_user::text AS who, current_setting('search_path') AS path;
DO $$ BEGIN
    CREATE FUNCTION made_inside() RETURNS int RETURN 1;
    BEGIN
        CREATE OR REPLACE FUNCTION made_inside() RETURNS int RETURN 2;
        CREATE TABLE undone ();
        RAISE 'back';
    EXCEPTION WHEN raise_exception THEN RAISE NOTICE 'unheard';
    END;
END $$;

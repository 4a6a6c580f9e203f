-- A domain's checks end with the first that is violated.
CREATE DOMAIN digits AS text CHECK (VALUE ~ '^\d+$');
CREATE DOMAIN port AS digits CHECK (VALUE::int < 65536);
SELECT 'x'::port;
SELECT '70000'::port;
SELECT '80'::port, NULL::port;
CREATE DOMAIN list AS jsonb CHECK (jsonb_typeof(VALUE) = 'array') CHECK (jsonb_array_length(VALUE) > 0);
SELECT '{}'::list;
SELECT '[]'::list;

-- Assigning NULL to a slice leaves an array as it is, and makes an empty one of NULL.
CREATE TABLE slices (a int[]);
INSERT INTO slices VALUES ('{1,2}'), (NULL);
UPDATE slices SET a[1:2] = NULL RETURNING a;

-- A new owner replaces the old one in all privileges, and in the dependencies on roles.
CREATE ROLE first; CREATE ROLE second; CREATE ROLE clerk;
CREATE TABLE t (a int, b int);
CREATE VIEW v AS TABLE t;
ALTER TABLE t OWNER TO first;
GRANT SELECT (a, ctid) ON t TO clerk, first, second;
GRANT UPDATE (b) ON t, v TO clerk WITH GRANT OPTION;
CREATE VIEW acls AS SELECT attrelid::regclass, attname, attacl FROM pg_attribute
    WHERE attrelid IN ('t'::regclass, 'v'::regclass) AND attacl IS NOT NULL ORDER BY 1, 2;
ALTER TABLE t OWNER TO second;
ALTER VIEW v OWNER TO second;
TABLE acls;
REASSIGN OWNED BY second TO first;
TABLE acls;
DROP ROLE second;
SELECT pg_describe_object('pg_class'::regclass, 't'::regclass, -1);
REVOKE ALL ON t, v FROM clerk;
SELECT has_column_privilege('clerk', 't', 'a', 'SELECT'), has_column_privilege('clerk', 'v', 'b', 'UPDATE');
-- A role that had privileges, and then owned the object for a while, can be dropped.
CREATE SCHEMA s; CREATE TYPE e AS ENUM (); CREATE FUNCTION f() RETURNS int RETURN 1; CREATE DATABASE d;
GRANT ALL ON SCHEMA s TO clerk; GRANT ALL ON TYPE e TO clerk; GRANT ALL ON FUNCTION f TO clerk; GRANT ALL ON DATABASE d TO clerk;
ALTER SCHEMA s OWNER TO clerk; ALTER TYPE e OWNER TO clerk; ALTER FUNCTION f OWNER TO clerk; ALTER DATABASE d OWNER TO clerk;
ALTER SCHEMA s OWNER TO first; ALTER TYPE e OWNER TO first; ALTER FUNCTION f OWNER TO first; ALTER DATABASE d OWNER TO first;
DROP ROLE clerk;

-- What the statements of the sweep name, in Redoubt and in PostgreSQL.

SET client_min_messages = error;
DO $$
DECLARE
    extension name;
BEGIN
    -- pg_cron, pgaudit and pg_hint_plan take no values. The others are PostgreSQL's alone.
    FOR extension IN SELECT name FROM pg_available_extensions WHERE name !~ '^(pg_cron|pgaudit|pg_hint_plan|postgis[-_]|address_)' ORDER BY 1 LOOP
        EXECUTE format('CREATE EXTENSION IF NOT EXISTS %I CASCADE', extension);
    END LOOP;
END $$;

CREATE ROLE sweeper LOGIN;
ALTER ROLE sweeper SET client_min_messages = error;
CREATE SCHEMA sweep;
GRANT USAGE ON SCHEMA sweep TO sweeper;
ALTER DEFAULT PRIVILEGES IN SCHEMA sweep GRANT SELECT ON TABLES TO sweeper;
CREATE TYPE sweep.mood AS ENUM ('a', 'b');
CREATE TYPE sweep.pair AS (a text, b int[]);

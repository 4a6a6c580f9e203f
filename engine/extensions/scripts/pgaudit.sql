-- A superuser runs this in a schema where others may have a domain or an aggregate of any function's name.
DO $$ BEGIN
    IF pg_catalog.strpos(pg_catalog.current_setting('shared_preload_libraries'), 'pgaudit') = 0 THEN
        RAISE WARNING 'nothing is audited until shared_preload_libraries names pgaudit';
    END IF;
END $$;

CREATE FUNCTION pgaudit_sql_drop()
    RETURNS event_trigger LANGUAGE c AS '$libdir/pgaudit', 'pgaudit:log_objects';
CREATE EVENT TRIGGER pgaudit_sql_drop ON sql_drop EXECUTE FUNCTION pgaudit_sql_drop();
CREATE FUNCTION pgaudit_ddl_command_end()
    RETURNS event_trigger LANGUAGE c AS '$libdir/pgaudit', 'pgaudit:log_objects';
CREATE EVENT TRIGGER pgaudit_ddl_command_end ON ddl_command_end EXECUTE FUNCTION pgaudit_ddl_command_end();

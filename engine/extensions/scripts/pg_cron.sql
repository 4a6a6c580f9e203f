DO $$ BEGIN
    IF current_database() <> current_setting('cron.database_name') THEN
        RAISE 'can only create extension in database %', current_setting('cron.database_name')
            USING HINT = 'Jobs are read from the database that cron.database_name names.';
    ELSIF strpos(current_setting('shared_preload_libraries'), 'pg_cron') = 0 THEN
        RAISE WARNING 'no job runs until shared_preload_libraries names pg_cron';
    END IF;
END $$;

CREATE SCHEMA cron;
CREATE SEQUENCE cron.jobid_seq;
CREATE SEQUENCE cron.runid_seq;

CREATE TABLE cron.job (
    jobid int8 PRIMARY KEY DEFAULT nextval('cron.jobid_seq'),
    schedule text NOT NULL,
    command text NOT NULL,
    nodename text NOT NULL DEFAULT 'localhost',
    nodeport int4 NOT NULL DEFAULT current_setting('port')::int4,
    database text NOT NULL DEFAULT current_database(),
    username text NOT NULL DEFAULT current_user,
    active bool NOT NULL DEFAULT true,
    jobname text,
    CONSTRAINT jobname_username_uniq UNIQUE (jobname, username)
);

CREATE TABLE cron.job_run_details (
    jobid int8,
    runid int8 PRIMARY KEY DEFAULT nextval('cron.runid_seq'),
    job_pid int4,
    database text,
    username text,
    command text,
    status text,
    return_message text,
    start_time timestamptz,
    end_time timestamptz
);

-- What the next writer needs in order to go on. It is not dumped.
CREATE TABLE cron.job_progress (
    jobid int8 PRIMARY KEY,
    schedule text NOT NULL,
    -- No time up to this one is due any more.
    done_until timestamptz NOT NULL,
    -- The run under way, and its transaction if it has only one.
    runid int8,
    started timestamptz,
    xid int8
);

SELECT pg_extension_config_dump(kept, '')
    FROM unnest('{cron.job, cron.jobid_seq, cron.job_run_details, cron.runid_seq}'::regclass[]) kept;

ALTER TABLE cron.job ENABLE ROW LEVEL SECURITY;
ALTER TABLE cron.job_run_details ENABLE ROW LEVEL SECURITY;
CREATE POLICY cron_job_policy ON cron.job USING (username = current_user);
CREATE POLICY cron_job_run_details_policy ON cron.job_run_details USING (username = current_user);
GRANT SELECT ON cron.job, cron.job_run_details TO PUBLIC;
GRANT DELETE ON cron.job_run_details TO PUBLIC;

CREATE FUNCTION cron.reload_jobs() RETURNS void LANGUAGE c AS '$libdir/pg_cron', 'pg_cron:reload_jobs';
CREATE FUNCTION cron.job_cache_invalidate() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN PERFORM cron.reload_jobs(); RETURN NULL; END';
CREATE TRIGGER cron_job_cache_invalidate AFTER INSERT OR UPDATE OR DELETE OR TRUNCATE ON cron.job
    EXECUTE FUNCTION cron.job_cache_invalidate();
ALTER TABLE cron.job ENABLE ALWAYS TRIGGER cron_job_cache_invalidate;

CREATE FUNCTION cron.schedule(schedule text, command text)
    RETURNS int8 STRICT LANGUAGE c AS '$libdir/pg_cron', 'pg_cron:schedule';
CREATE FUNCTION cron.schedule(job_name text, schedule text, command text)
    RETURNS int8 LANGUAGE c AS '$libdir/pg_cron', 'pg_cron:schedule_named';
CREATE FUNCTION cron.schedule_in_database(job_name text, schedule text, command text, database text,
        username text = NULL, active bool = true)
    RETURNS int8 LANGUAGE c AS '$libdir/pg_cron', 'pg_cron:schedule_named';
CREATE FUNCTION cron.alter_job(job_id int8, schedule text = NULL, command text = NULL, database text = NULL,
        username text = NULL, active bool = NULL)
    RETURNS void LANGUAGE c AS '$libdir/pg_cron', 'pg_cron:alter_job';
CREATE FUNCTION cron.unschedule(job_id int8) RETURNS bool STRICT LANGUAGE c AS '$libdir/pg_cron', 'pg_cron:unschedule';
CREATE FUNCTION cron.unschedule(job_name text) RETURNS bool STRICT LANGUAGE c AS '$libdir/pg_cron', 'pg_cron:unschedule';
REVOKE ALL ON FUNCTION cron.schedule_in_database, cron.alter_job FROM PUBLIC;

-- A session named "stopped" waits here while another holds the advisory lock 1.
CREATE FUNCTION stop_if(is_due bool) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
    IF is_due AND current_setting('application_name') = 'stopped' THEN
        PERFORM pg_advisory_xact_lock_shared(1);
    END IF;
    RETURN true;
END $$;

CREATE FUNCTION stop_in_index(is_due bool) RETURNS bool IMMUTABLE LANGUAGE plpgsql AS $$
BEGIN
    RETURN public.stop_if(is_due);
END $$;

CREATE FUNCTION stop_trigger() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF tg_level = 'STATEMENT' THEN
        PERFORM public.stop_if(true);
        RETURN NULL;
    END IF;
    PERFORM public.stop_if(coalesce(old.id, new.id) % 20 = tg_argv[0]::int);
    IF tg_op = 'DELETE' THEN
        RETURN old;
    END IF;
    RETURN new;
END $$;

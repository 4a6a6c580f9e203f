-- A procedure that is called within a subtransaction cannot commit, so its loops fetch ten rows at first, as a function's do.
CREATE SEQUENCE fetched_rows;
CREATE PROCEDURE take_first() LANGUAGE plpgsql AS $$
DECLARE n bigint;
BEGIN
    FOR n IN SELECT nextval('fetched_rows') FROM generate_series(1, 100) LOOP EXIT; END LOOP;
    RAISE NOTICE '% rows so far', currval('fetched_rows');
END $$;
CALL take_first();
DO $$ BEGIN CALL take_first(); END $$;
DO $$ BEGIN CALL take_first(); EXCEPTION WHEN division_by_zero THEN END $$;
DROP PROCEDURE take_first;
DROP SEQUENCE fetched_rows;

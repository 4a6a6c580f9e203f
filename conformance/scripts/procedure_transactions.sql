-- What a procedure can do across the ends of its transactions.
\set VERBOSITY terse
CREATE TABLE source AS SELECT generate_series(1, 4) AS n;
CREATE TABLE target (n int);
CREATE PROCEDURE settle(keep boolean) LANGUAGE plpgsql AS $$ BEGIN IF keep THEN COMMIT; ELSE ROLLBACK; END IF; END $$;
DO $$
DECLARE above CURSOR (least_n int) FOR SELECT n FROM source WHERE n >= least_n ORDER BY n;
BEGIN
  FOR found_row IN above(1) LOOP
    INSERT INTO target VALUES (found_row.n);
    DELETE FROM source;
    CALL settle(found_row.n % 2 = 0);
  END LOOP;
END $$;
TABLE target;
-- The cursor ends with its loop, also by an error.
DO $$
DECLARE kept CURSOR FOR TABLE target;
BEGIN
  FOR found_row IN kept LOOP COMMIT; RAISE 'stop'; END LOOP;
END $$;
SELECT count(*) FROM pg_cursors;
CREATE FUNCTION modes() RETURNS text RETURN current_setting('transaction_isolation') || ' ' || current_setting('transaction_read_only');
DO $$
BEGIN
  COMMIT;
  SET TRANSACTION ISOLATION LEVEL SERIALIZABLE, READ ONLY;
  RAISE NOTICE '%', modes();
  COMMIT AND CHAIN;
  RAISE NOTICE '%', modes();
  ROLLBACK;
  RAISE NOTICE '%', modes();
  COMMIT;
  SET TRANSACTION ISOLATION LEVEL SERIALIZABLE;
  PERFORM FROM target;
  RAISE NOTICE '%', EXISTS (SELECT FROM pg_locks WHERE mode = 'SIReadLock');
END $$;
SELECT modes();

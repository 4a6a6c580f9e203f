-- A record variable takes a query's columns as they are, also when the only one is a row.
CREATE TYPE one_pair AS (a int, b text);
DO $$
DECLARE r record; p one_pair;
BEGIN
  SELECT (1, 'x')::one_pair AS pair INTO r;
  RAISE NOTICE '% %', r, (r.pair).b;
  FOR r IN SELECT t FROM (VALUES (2, 'y')) t LOOP
    RAISE NOTICE '%', to_json(r);
  END LOOP;
  FOREACH r IN ARRAY ARRAY[(3, 'z')::one_pair] LOOP
    RAISE NOTICE '% %', r, r.b;
  END LOOP;
  FOREACH p IN ARRAY ARRAY[(4, 'w')::one_pair] LOOP
    RAISE NOTICE '% %', p, p.b;
  END LOOP;
END $$;
-- Without a row its fields are NULL; it is still a row.
DO $$
DECLARE p one_pair;
BEGIN
  SELECT 1, 'x' INTO p WHERE false;
  RAISE NOTICE '% % %', p, p IS NULL, to_json(p);
END $$;
DROP TYPE one_pair;
-- A domain over a composite type is a row too, and is checked as a whole.
CREATE TYPE span AS (low int, high int);
CREATE DOMAIN rising AS span CHECK ((VALUE).low < (VALUE).high);
CREATE FUNCTION rising_to(high int) RETURNS rising LANGUAGE plpgsql AS $$ BEGIN RETURN row(0, high); END $$;
SELECT rising_to(3);
DO $$
DECLARE r rising; s span;
BEGIN
  r.high := 5;
  r.low := 1;
  BEGIN r.low := 9; EXCEPTION WHEN check_violation THEN RAISE NOTICE 'still %', r; END;
  SELECT 2, 7 INTO r;
  s := '(3,4)';
  RAISE NOTICE '% % %', r, r.high, s;
  BEGIN r := row(4, 3); EXCEPTION WHEN check_violation THEN RAISE NOTICE 'still %', r; END;
END $$;
CREATE FUNCTION doubled(a anyelement) RETURNS anyelement LANGUAGE plpgsql AS $$
DECLARE result ALIAS FOR $0;
BEGIN result := a + a; RETURN result; END $$;
SELECT doubled(2), doubled(1.25);

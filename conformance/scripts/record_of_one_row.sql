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

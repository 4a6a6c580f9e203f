-- Elements of arrays in PL/pgSQL.
CREATE DOMAIN short_list AS int[] CHECK (VALUE[1] < 10);
DO $$
DECLARE a int[] := '[-1:1]={1,2,3}'; shared int[]; grid int[] := '{{1,2},{3,4}}'; rounded numeric(3, 1)[] := '{1}';
        checked short_list := '{1}'; i int;
BEGIN
    FOR i IN -2..3 LOOP
        shared := a;
        a[i] := coalesce(a[i - 1], 0) + 10;
        a[0] := a[0] + 1;
        RAISE NOTICE '% % % %', a, shared, grid[i], a[i + 1];
    END LOOP;
    a[1] := NULL;
    a[2] := 2.6;
    a[2.6] := a[1];
    rounded[1] := 1.26;
    RAISE NOTICE '% % %', a, rounded, a[i];
    BEGIN grid[1] := 0; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLERRM; END;
    BEGIN checked[1] := 10; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLERRM; END;
    BEGIN a[i] := 0; EXCEPTION WHEN OTHERS THEN RAISE NOTICE '%', SQLERRM; END;
END $$;

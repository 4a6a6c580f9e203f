-- Makes the statements of the sweep from pg_proc and arguments.sql. In a statement, `:n` stands for the size.

SET client_min_messages = error;

-- What the sweep passes for a pseudo-type. Each family gives a function one set of statements.
CREATE TABLE sweep.families (family text, pseudo_type regtype, type regtype);
INSERT INTO sweep.families
SELECT family, unnest(pseudo_types::regtype[]), type::regtype FROM (VALUES
    ('int', '{anyelement,anynonarray,anycompatible,anycompatiblenonarray}', 'int'),
    ('int', '{anyarray,anycompatiblearray,"\"any\""}', 'int[]'),
    ('int', '{anyrange,anycompatiblerange}', 'int4range'),
    ('int', '{anymultirange,anycompatiblemultirange}', 'int4multirange'),
    ('int', '{anyenum}', 'sweep.mood'),
    ('text', '{anyelement,anynonarray,anycompatible,anycompatiblenonarray,"\"any\""}', 'text'),
    ('text', '{anyarray,anycompatiblearray}', 'text[]'),
    ('row', '{anyelement,record,"\"any\""}', 'sweep.pair'),
    ('row', '{record[]}', 'sweep.pair[]')
) AS listed (family, pseudo_types, type);

-- Types of which SQL cannot make a value. The server calls their functions: aggregates, index methods and input reach most.
CREATE TABLE sweep.opaque_types AS
SELECT oid::regtype AS type FROM pg_type
WHERE typtype = 'p' AND oid NOT IN (SELECT pseudo_type FROM sweep.families) AND typname <> 'cstring'
    OR typname ~ '^(pg_(attribute|type|node_tree|ndistinct|dependencies|mcv_list|brin_.*)|gtsvector|gtrgm|ghstore|gbtreekey.*|intbig_gkey|ltree_gist|gidx|box2df)$';

CREATE VIEW sweep.functions AS
SELECT pg_proc.oid, oid::regprocedure::text AS signature, format('%s.%I', pronamespace::regnamespace, proname) AS name, proname,
    prokind, prorettype, CASE WHEN prokind = 'f' AND prosrc <> '' THEN prosrc ELSE oid::text END AS code, provariadic, proargtypes::oid[]::regtype[] || '{}'::regtype[] AS types
FROM pg_proc
WHERE pronargs > 0 AND prokind <> 'p' AND pronamespace <> 'sweep'::regnamespace
    AND NOT proargtypes::oid[] && ARRAY(SELECT type::oid FROM sweep.opaque_types)
    -- These reach other servers or signal other sessions. They have tests of their own, against servers that those set up.
    AND proname !~ '^(dblink|pg_(cancel|terminate)_backend$)' AND pronamespace::regnamespace::text !~ '^aws_';

CREATE VIEW sweep.types_without_arguments AS
SELECT DISTINCT type::text FROM sweep.functions, unnest(types) AS type JOIN pg_type ON pg_type.oid = type
WHERE typtype <> 'p' AND type NOT IN ('bit'::regtype, 'record[]')
    AND NOT EXISTS (
        SELECT FROM sweep.arguments a WHERE a.type = type.type
        HAVING bool_or(shape = 'bounded') OR bool_or(shape = 'small') AND (typlen > 0 OR bool_or(shape IN ('long', 'many', 'deep'))));

-- A large value is made once, in a table of its own, so that a statement only reads it.
CREATE TABLE sweep.stored AS
SELECT type, replace(shape, 'bounded', 'small') AS shape, place, reader, definition,
    CASE WHEN shape IN ('long', 'many', 'deep') THEN format('(SELECT v FROM sweep.t%s WHERE n = :n)', place) ELSE definition END AS value
FROM (
    SELECT type, shape, reader, format('(%s)::%s', value, format_type(type, -1)) AS definition,
        row_number() OVER (ORDER BY reader NULLS FIRST, id, type) AS place
    FROM (
        SELECT id, type, shape, NULL AS reader, value FROM sweep.arguments
        UNION ALL
        SELECT id, written_as, shape, reader, format(writer, format('(%s)::%s', value, type))
        FROM sweep.formats JOIN sweep.arguments USING (type) WHERE shape IN ('long', 'many')
    ) AS every_form
) AS numbered;

CREATE FUNCTION sweep.read_arguments() RETURNS void LANGUAGE plpgsql SECURITY DEFINER AS $$
DECLARE
    stored regclass;
BEGIN
    FOR stored IN SELECT oid FROM pg_class WHERE relnamespace = 'sweep'::regnamespace AND relname ~ '^t\d' LOOP
        EXECUTE format('SELECT pg_column_size(v) FROM %s WHERE n <= 100000', stored);
    END LOOP;
END $$;

-- The arguments for one parameter, the small one first.
CREATE FUNCTION sweep.choices(function sweep.functions, declared regtype, family text) RETURNS text[] LANGUAGE sql STABLE AS $$
    SELECT array_agg(CASE declared
            WHEN 'cstring'::regtype THEN format('textout(%s::text)', value)
            WHEN 'bit'::regtype THEN format('%s::"bit"', value)
            ELSE value END ORDER BY shape <> 'small', place)
    FROM sweep.stored
    WHERE (reader IS NULL OR function.proname ~ reader) AND (
        type = declared
        OR type = (SELECT type FROM sweep.families f WHERE f.family = choices.family AND pseudo_type = declared)
        OR declared = 'bit'::regtype AND type = 'varbit'::regtype
        -- An input function gets the texts of its own type, and strings of all shapes.
        OR declared = 'cstring'::regtype AND (type = 'text'::regtype OR shape <> 'small' AND type = function.prorettype))
$$;

CREATE FUNCTION sweep.call(function sweep.functions, arguments text[]) RETURNS text LANGUAGE plpgsql STABLE AS $$
DECLARE
    direct int := (SELECT aggnumdirectargs FROM pg_aggregate WHERE aggfnoid = function.oid AND aggkind <> 'n');
    last int := cardinality(arguments);
    call text;
BEGIN
    IF function.provariadic NOT IN (0, '"any"'::regtype) THEN
        arguments[last] := 'VARIADIC ' || arguments[last];
    ELSIF function.provariadic <> 0 THEN
        arguments := arguments || arguments[last];
    END IF;
    call := CASE WHEN direct IS NULL THEN format('%s(%s)', function.name, array_to_string(arguments, ', '))
        ELSE format('%s(%s) WITHIN GROUP (ORDER BY %s)', function.name, array_to_string(arguments[:direct], ', '), arguments[direct + 1]) END;
    RETURN format('SELECT count(v IS NULL) FROM (SELECT %s%s AS v%s OFFSET 0) s', call,
        CASE WHEN function.prokind = 'w' THEN ' OVER ()' END,
        CASE WHEN function.prokind <> 'f' THEN ' FROM generate_series(1, 100)' END);
END $$;

-- Makes the tables that statements name. The last size is beyond the limits of some types.
CREATE FUNCTION sweep.store_arguments(statements text, sizes int[]) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    wanted sweep.stored;
BEGIN
    FOR wanted IN SELECT * FROM sweep.stored WHERE place IN (SELECT (regexp_matches(statements, 'sweep\.t(\d+)', 'g'))[1]::int) LOOP
        CONTINUE WHEN to_regclass('sweep.t' || wanted.place) IS NOT NULL;
        EXECUTE format('CREATE TABLE sweep.t%s AS SELECT n, %s AS v FROM unnest($1) n', wanted.place, wanted.definition) USING sizes[:2];
        BEGIN
            EXECUTE format('INSERT INTO sweep.t%s SELECT n, %s FROM unnest($1) n', wanted.place, wanted.definition) USING sizes[3:];
        EXCEPTION WHEN program_limit_exceeded OR data_exception OR syntax_error THEN
        END;
    END LOOP;
END $$;

-- Each large value or count of each parameter, once beside small arguments and once beside large ones. Only the first two
-- parameters that can be large get every shape.
CREATE FUNCTION sweep.statements(pattern text, stride int, sizes int[]) RETURNS TABLE (function text, statement text) LANGUAGE plpgsql AS $$
DECLARE
    f sweep.functions;
    family text;
    choices jsonb;
    small text[];
    large text[];
    arguments text[];
    large_places int[];
    made text[];
    choice text;
    other text;
BEGIN
    -- Of several names for the same code and arguments, one is enough.
    FOR f IN SELECT DISTINCT ON (code, types, prorettype) * FROM sweep.functions
        WHERE proname ~ pattern AND hashtext(signature) % stride = 0 ORDER BY code, types, prorettype, signature DESC
    LOOP
        made := '{}';
        FOR family IN SELECT DISTINCT coalesce(families.family, '') FROM (SELECT) s LEFT JOIN sweep.families ON pseudo_type = ANY (f.types) LOOP
            SELECT jsonb_agg(sweep.choices(f, declared, family) ORDER BY place) INTO choices
            FROM unnest(f.types) WITH ORDINALITY AS parameter (declared, place);
            CONTINUE WHEN choices @> '[null]';
            SELECT array_agg(value ->> 0 ORDER BY place),
                array_agg(coalesce((SELECT c FROM jsonb_array_elements_text(value) c WHERE c ~ ':n\)' LIMIT 1), value ->> 0) ORDER BY place),
                array_agg(place ORDER BY place) FILTER (WHERE value::text ~ ':n\)')
            INTO small, large, large_places FROM jsonb_array_elements(choices) WITH ORDINALITY AS parameter (value, place);
            FOR place IN 1..cardinality(small) LOOP
                FOR choice IN SELECT jsonb_array_elements_text((choices -> (place - 1)) - 0) LOOP
                    CONTINUE WHEN place > large_places[2] AND choice ~ ':n\)' AND choice <> large[place];
                    made := made || sweep.call(f, small[:place - 1] || choice || small[place + 1:]);
                    arguments := large[:place - 1] || choice || large[place + 1:];
                    made := made || sweep.call(f, arguments);
                    CONTINUE WHEN place IS DISTINCT FROM large_places[1] OR large_places[2] IS NULL OR choice !~ ':n\)';
                    -- The worst cases of comparisons: the same shape twice, and many parts against a long one.
                    FOR other IN SELECT b.value FROM sweep.stored a, sweep.stored b
                        WHERE a.value = choice AND (b.value = choice OR (a.shape, b.shape) = ('many', 'long')) UNION SELECT choice
                    LOOP
                        CONTINUE WHEN NOT choices -> (large_places[2] - 1) ? other;
                        arguments[large_places[2]] := other;
                        made := made || sweep.call(f, arguments);
                    END LOOP;
                END LOOP;
            END LOOP;
        END LOOP;
        PERFORM sweep.store_arguments(made::text, sizes);
        RETURN QUERY SELECT DISTINCT f.signature, unnest(made) ORDER BY 2;
    END LOOP;
    -- Binary input is reached through a parameter.
    FOR function, statement IN SELECT typreceive || ' of ' || type, format('SELECT $1::%s IS NULL USING %s', format_type(type, -1), value)
        FROM sweep.stored JOIN pg_type ON oid = type
        WHERE value ~ ':n\)' AND reader IS NULL AND typreceive <> 0 AND typreceive::text ~ pattern AND hashtext(definition) % stride = 0
    LOOP
        PERFORM sweep.store_arguments(statement, sizes);
        RETURN NEXT;
    END LOOP;
END $$;

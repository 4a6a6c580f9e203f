-- A column's kind, dimensions and SRID are in its type modifier or, in older schemas, in check constraints.

-- The constant in "accessor(column) = constant". Quoted names are blanked first, since they may hold any text.
CREATE FUNCTION _postgis_enforced(relation oid, attribute int2, accessor text) RETURNS text LANGUAGE sql STABLE STRICT AS $$
    SELECT min(substring(regexp_replace(pg_get_constraintdef(oid), '"[^"]*"', '_', 'g') FROM ('[(.]' || accessor || '[(][a-z0-9_]+[)] = '
        || CASE accessor WHEN 'geometrytype' THEN '''([A-Za-z]+)''::text[)]' ELSE '([0-9]{1,9})[)]' END)))
    FROM pg_catalog.pg_constraint WHERE conrelid = relation AND contype = 'c' AND conkey = ARRAY[attribute]
$$;

CREATE VIEW geometry_columns AS
SELECT current_database()::varchar(256) AS f_table_catalog, nspname AS f_table_schema, relname AS f_table_name,
    attname AS f_geometry_column,
    coalesce(postgis_typmod_dims(atttypmod), _postgis_enforced(attrelid, attnum, 'st_ndims'::text)::int, 2) AS coord_dimension,
    coalesce(nullif(postgis_typmod_srid(atttypmod), 0), _postgis_enforced(attrelid, attnum, 'st_srid'::text)::int, 0) AS srid,
    coalesce(nullif(regexp_replace(upper(postgis_typmod_type(atttypmod)), 'ZM?$', ''), 'GEOMETRY'),
        _postgis_enforced(attrelid, attnum, 'geometrytype'::text), 'GEOMETRY')::varchar(30) AS type
FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
WHERE atttypid = 'geometry'::regtype::oid AND relkind IN ('r', 'p', 'v', 'm', 'f')
    AND NOT pg_is_other_temp_schema(n.oid) AND has_table_privilege(c.oid, 'SELECT'::text);

-- It was once a table, and clients still write to it.
CREATE RULE geometry_columns_insert AS ON INSERT TO geometry_columns DO INSTEAD NOTHING;
CREATE RULE geometry_columns_update AS ON UPDATE TO geometry_columns DO INSTEAD NOTHING;
CREATE RULE geometry_columns_delete AS ON DELETE TO geometry_columns DO INSTEAD NOTHING;

CREATE VIEW geography_columns AS
SELECT current_database() AS f_table_catalog, nspname AS f_table_schema, relname AS f_table_name, attname AS f_geography_column,
    postgis_typmod_dims(atttypmod) AS coord_dimension, postgis_typmod_srid(atttypmod) AS srid, postgis_typmod_type(atttypmod) AS type
FROM pg_attribute JOIN pg_class c ON c.oid = attrelid JOIN pg_namespace n ON n.oid = relnamespace
WHERE atttypid = 'geography'::regtype::oid AND relkind IN ('r', 'p', 'v', 'm', 'f')
    AND NOT pg_is_other_temp_schema(n.oid) AND has_table_privilege(c.oid, 'SELECT'::text);

GRANT SELECT ON geometry_columns, geography_columns TO PUBLIC;

CREATE FUNCTION _postgis_enforced(text, text, text, accessor text) RETURNS text LANGUAGE sql STABLE STRICT AS $$
    SELECT @extschema@._postgis_enforced(attrelid, attnum, accessor) FROM pg_catalog.pg_attribute
    WHERE attrelid = to_regclass(quote_ident($1) || '.' || quote_ident($2))::oid AND attname = $3
$$;
CREATE FUNCTION postgis_constraint_dims(geomschema text, geomtable text, geomcolumn text) RETURNS int
    STABLE STRICT RETURN _postgis_enforced($1, $2, $3, 'st_ndims'::text)::int;
CREATE FUNCTION postgis_constraint_srid(geomschema text, geomtable text, geomcolumn text) RETURNS int
    STABLE STRICT RETURN _postgis_enforced($1, $2, $3, 'st_srid'::text)::int;
CREATE FUNCTION postgis_constraint_type(geomschema text, geomtable text, geomcolumn text) RETURNS varchar
    STABLE STRICT RETURN _postgis_enforced($1, $2, $3, 'geometrytype'::text);

CREATE FUNCTION find_srid(varchar, varchar, varchar) RETURNS int LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    result int := (SELECT srid FROM @extschema@.geometry_columns WHERE f_geometry_column = $3::text
        AND ($1 IN ('', f_table_schema) AND f_table_name = $2::text OR $1 = '' AND f_table_schema || '.' || f_table_name = $2) LIMIT 1);
BEGIN
    IF result IS NULL THEN
        RAISE 'geometry_columns lists no column "%" of "%"', $3, $2;
    END IF;
    RETURN result;
END $$;

-- The schema that is named, or else the one in which the search path finds the table.
CREATE FUNCTION _postgis_schema(schema_name varchar, table_name varchar) RETURNS text LANGUAGE sql STABLE AS $$
    SELECT coalesce(nullif(schema_name::text, ''), (pg_identify_object_as_address('pg_catalog.pg_class'::regclass,
        to_regclass(quote_ident(table_name)), 0)).object_names[1], current_schema()::text)
$$;

CREATE FUNCTION _postgis_column(schema_name varchar, table_name varchar, column_name varchar) RETURNS geometry_columns
LANGUAGE plpgsql STABLE AS $$
DECLARE
    result @extschema@.geometry_columns;
    home text := @extschema@._postgis_schema(schema_name, table_name);
BEGIN
    SELECT * INTO result FROM @extschema@.geometry_columns
    WHERE f_table_name = table_name::text AND f_geometry_column = column_name::text
        AND (f_table_schema = home OR home = 'pg_temp' AND f_table_schema = pg_my_temp_schema()::regnamespace::text);
    IF NOT FOUND THEN
        RAISE 'geometry_columns lists no column "%" of "%"', column_name, table_name;
    END IF;
    RETURN result;
END $$;

-- Adds the check constraints that a column lacks.
CREATE FUNCTION _postgis_enforce(relation regclass, column_name text, srid int, dims int, kind text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    wanted record;
BEGIN
    FOR wanted IN SELECT ('enforce_' || aspect || '_' || column_name)::name AS name, test FROM (VALUES
        ('srid', format('st_srid(%I) = %s', column_name, srid), srid IS NOT NULL),
        ('dims', format('st_ndims(%I) = %s', column_name, dims), dims IS NOT NULL),
        ('geotype', format('geometrytype(%I) = %L OR %1$I IS NULL', column_name, kind), kind <> 'GEOMETRY')
    ) AS checks (aspect, test, applies) WHERE applies LOOP
        CONTINUE WHEN EXISTS (SELECT FROM pg_catalog.pg_constraint WHERE conrelid = relation::oid AND conname = wanted.name);
        EXECUTE format('ALTER TABLE %s ADD CONSTRAINT %I CHECK (%s.%s)', relation, wanted.name, '@extschema@', wanted.test);
    END LOOP;
END $$;

CREATE FUNCTION addgeometrycolumn(catalog_name varchar, schema_name varchar, table_name varchar, column_name varchar,
    new_srid_in int, new_type varchar, new_dim int, use_typmod bool = true) RETURNS text LANGUAGE plpgsql STRICT AS $$
DECLARE
    home text := @extschema@._postgis_schema(schema_name, table_name);
    relation regclass := format('%I.%I', home, table_name);
    kind text := @extschema@.postgis_type_name(new_type, new_dim, true);
    new_srid int := @extschema@.st_srid(@extschema@.st_point(0::float8, 0::float8, new_srid_in));
BEGIN
    IF kind IS NULL THEN
        RAISE '"%" is not a kind of geometry with % dimensions', new_type, new_dim;
    ELSIF new_srid <> 0 AND NOT EXISTS (SELECT FROM @extschema@.spatial_ref_sys WHERE srid = new_srid) THEN
        RAISE 'spatial_ref_sys has no SRID %', new_srid;
    END IF;
    EXECUTE format('ALTER TABLE %s ADD COLUMN %I %s.geometry%s', relation, column_name, '@extschema@',
        CASE WHEN use_typmod THEN format('(%s, %s)', kind, new_srid) END);
    IF NOT use_typmod THEN
        PERFORM @extschema@._postgis_enforce(relation, column_name::text, new_srid, new_dim,
            @extschema@.postgis_type_name(new_type, new_dim, false)::text);
    END IF;
    RETURN format('%s.%s.%s SRID:%s TYPE:%s DIMS:%s ', home, table_name, column_name, new_srid, new_type, new_dim);
END $$;
CREATE FUNCTION addgeometrycolumn(schema_name varchar, table_name varchar, column_name varchar, new_srid int, new_type varchar,
    new_dim int, use_typmod bool = true) RETURNS text STRICT RETURN addgeometrycolumn(''::varchar, $1, $2, $3, $4, $5, $6, $7);
CREATE FUNCTION addgeometrycolumn(table_name varchar, column_name varchar, new_srid int, new_type varchar,
    new_dim int, use_typmod bool = true) RETURNS text STRICT RETURN addgeometrycolumn(''::varchar, $1, $2, $3, $4, $5, $6);

CREATE FUNCTION dropgeometrycolumn(catalog_name varchar, schema_name varchar, table_name varchar, column_name varchar)
RETURNS text LANGUAGE plpgsql STRICT AS $$
DECLARE
    home text := (@extschema@._postgis_column(schema_name, table_name, column_name)).f_table_schema;
BEGIN
    EXECUTE format('ALTER TABLE %I.%I DROP COLUMN %I', home, table_name, column_name);
    RETURN format('%s.%s.%s effectively removed.', home, table_name, column_name);
END $$;
CREATE FUNCTION dropgeometrycolumn(schema_name varchar, table_name varchar, column_name varchar) RETURNS text
    STRICT RETURN dropgeometrycolumn(''::varchar, $1, $2, $3);
CREATE FUNCTION dropgeometrycolumn(table_name varchar, column_name varchar) RETURNS text
    STRICT RETURN dropgeometrycolumn(''::varchar, $1, $2);

CREATE FUNCTION dropgeometrytable(catalog_name varchar, schema_name varchar, table_name varchar) RETURNS text LANGUAGE plpgsql STRICT AS $$
DECLARE
    home text := coalesce(nullif(schema_name, ''), current_schema());
BEGIN
    EXECUTE format('DROP TABLE IF EXISTS %I.%I', home, table_name);
    RETURN format('%s.%s dropped.', home, table_name);
END $$;
CREATE FUNCTION dropgeometrytable(schema_name varchar, table_name varchar) RETURNS text STRICT RETURN dropgeometrytable(''::varchar, $1, $2);
CREATE FUNCTION dropgeometrytable(table_name varchar) RETURNS text STRICT RETURN dropgeometrytable(''::varchar, $1);

CREATE FUNCTION updategeometrysrid(catalogn_name varchar, schema_name varchar, table_name varchar, column_name varchar, new_srid_in int)
RETURNS text LANGUAGE plpgsql STRICT AS $$
DECLARE
    known @extschema@.geometry_columns := @extschema@._postgis_column(schema_name, table_name, column_name);
    relation regclass := format('%I.%I', known.f_table_schema, table_name);
    new_srid int := @extschema@.st_srid(@extschema@.st_point(0::float8, 0::float8, new_srid_in));
    new_value text := format('%s.st_setsrid(%I, %s)', '@extschema@', column_name, new_srid);
BEGIN
    IF new_srid <> 0 AND NOT EXISTS (SELECT FROM @extschema@.spatial_ref_sys WHERE srid = new_srid) THEN
        RAISE 'spatial_ref_sys has no SRID %', new_srid;
    END IF;
    IF @extschema@.postgis_constraint_srid(known.f_table_schema::text, table_name::text, column_name::text) IS NULL THEN
        EXECUTE format('ALTER TABLE %s ALTER %I TYPE %s.geometry(%s, %s) USING %s', relation, column_name, '@extschema@',
            @extschema@.postgis_type_name(known.type, known.coord_dimension, true), new_srid, new_value);
    ELSE
        EXECUTE format('ALTER TABLE %s DROP CONSTRAINT %I', relation, 'enforce_srid_' || column_name);
        EXECUTE format('UPDATE %s SET %I = %s', relation, column_name, new_value);
        PERFORM @extschema@._postgis_enforce(relation, column_name::text, new_srid, NULL::int, NULL::text);
    END IF;
    RETURN format('%s.%s.%s SRID changed to %s', known.f_table_schema, table_name, column_name, new_srid);
END $$;
CREATE FUNCTION updategeometrysrid(varchar, varchar, varchar, int) RETURNS text STRICT RETURN updategeometrysrid(''::varchar, $1, $2, $3, $4);
CREATE FUNCTION updategeometrysrid(varchar, varchar, int) RETURNS text STRICT RETURN updategeometrysrid(''::varchar, $1, $2, $3);

-- Declares each open column of a table to be like its first value. Returns how many it has changed.
CREATE FUNCTION populate_geometry_columns(tbl_oid oid, use_typmod bool = true) RETURNS int LANGUAGE plpgsql AS $$
DECLARE
    relation text := (pg_identify_object('pg_catalog.pg_class'::regclass, tbl_oid, 0)).identity;
    column_name text;
    sample record;
    changed int := 0;
BEGIN
    FOR column_name IN SELECT attname FROM pg_catalog.pg_attribute JOIN pg_catalog.pg_class c ON c.oid = attrelid
        WHERE attrelid = tbl_oid AND relkind IN ('r', 'p', 'f') AND atttypid = '@extschema@.geometry'::regtype::oid
            AND @extschema@.postgis_typmod_type(atttypmod) = 'Geometry'
            AND @extschema@._postgis_enforced(attrelid, attnum, 'geometrytype'::text) IS NULL ORDER BY attnum
    LOOP
        EXECUTE format('SELECT %1$s.st_srid(%2$I) AS srid, %1$s.st_ndims(%2$I)::int AS dims, %1$s.geometrytype(%2$I) AS kind '
            'FROM %3$s WHERE %2$I IS NOT NULL LIMIT 1', '@extschema@', column_name, relation) INTO sample;
        IF sample.kind IS NULL THEN
            RAISE WARNING 'column "%" of % has no value to take its kind and SRID from', column_name, relation;
            CONTINUE;
        END IF;
        BEGIN
            IF use_typmod THEN
                EXECUTE format('ALTER TABLE %s ALTER %I TYPE %s.geometry(%s, %s)', relation, column_name, '@extschema@',
                    @extschema@.postgis_type_name(sample.kind::varchar, sample.dims, true), sample.srid);
            ELSE
                PERFORM @extschema@._postgis_enforce(tbl_oid::regclass, column_name, sample.srid, sample.dims, sample.kind);
            END IF;
            changed := changed + 1;
        EXCEPTION WHEN invalid_parameter_value OR check_violation OR feature_not_supported THEN
            RAISE WARNING 'column "%" of % stays as it is: %', column_name, relation, SQLERRM;
        END;
    END LOOP;
    RETURN changed;
END $$;
CREATE FUNCTION populate_geometry_columns(use_typmod bool = true) RETURNS text LANGUAGE sql AS $$
    SELECT format('probed:%s inserted:%s', count(*), coalesce(sum(@extschema@.populate_geometry_columns(relation, use_typmod)), 0))
    FROM (SELECT DISTINCT format('%I.%I', f_table_schema, f_table_name)::regclass::oid FROM @extschema@.geometry_columns) AS tables (relation)
$$;

CREATE FUNCTION st_findextent(text, text, text) RETURNS box2d LANGUAGE plpgsql STABLE STRICT AS $$
DECLARE
    extent @extschema@.box2d;
BEGIN
    EXECUTE format('SELECT %s.st_extent(%I) FROM %I.%I', '@extschema@', $3, @extschema@._postgis_schema($1::varchar, $2::varchar), $2) INTO extent;
    RETURN extent;
END $$;
CREATE FUNCTION st_findextent(text, text) RETURNS box2d STABLE STRICT RETURN st_findextent(''::text, $1, $2);

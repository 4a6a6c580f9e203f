CREATE TABLE spatial_ref_sys (
    srid integer NOT NULL CHECK (srid > 0 AND srid <= 998999),
    auth_name varchar(256),
    auth_srid integer,
    srtext varchar(2048),
    proj4text varchar(2048)
);
INSERT INTO spatial_ref_sys SELECT * FROM @extschema@._postgis_built_in_systems();
ALTER TABLE spatial_ref_sys ADD PRIMARY KEY (srid);
GRANT SELECT ON spatial_ref_sys TO PUBLIC;
SELECT pg_catalog.pg_extension_config_dump('spatial_ref_sys', @extschema@._postgis_dump_condition());

-- PostGIS has fewer rows, so dumps and migrations insert SRIDs that are taken here. A built-in row gives way to them.
-- The executor skips this trigger if the INSERT has ON CONFLICT, which then decides.
CREATE FUNCTION _postgis_replace_built_in() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM FROM @extschema@.spatial_ref_sys
    WHERE srid = NEW.srid AND auth_srid = srid AND @extschema@._postgis_is_built_in(auth_name::text, srid);
    IF FOUND THEN
        DELETE FROM @extschema@.spatial_ref_sys WHERE srid = NEW.srid;
    END IF;
    RETURN NEW;
END
$$;
CREATE TRIGGER replace_built_in BEFORE INSERT ON spatial_ref_sys FOR EACH ROW EXECUTE FUNCTION _postgis_replace_built_in();

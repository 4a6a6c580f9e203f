-- Every target has the columns k, a and t. What a trigger does depends on its own rows alone.
CREATE TABLE source (k int PRIMARY KEY, a int, t text);
INSERT INTO source SELECT i, nullif(i * 5 % 7, 3), nullif(chr(97 + i % 4), 'd') FROM generate_series(0, 29) i WHERE i % 5 <> 2;
CREATE TABLE audit (what text);

CREATE TABLE plain (k int PRIMARY KEY, gone int, a int DEFAULT 4 CHECK (a < 40), t varchar(12) DEFAULT 'z',
    twice int GENERATED ALWAYS AS (a * 2) STORED);
ALTER TABLE plain DROP gone;
CREATE INDEX ON plain (a) WHERE t > 'a';
CREATE INDEX ON plain (upper(t), twice);

CREATE TABLE parted (k int PRIMARY KEY, a int DEFAULT 2, t text) PARTITION BY RANGE (k);
CREATE TABLE parted_low (t text DEFAULT 'low', gone int, a int, k int NOT NULL);
ALTER TABLE parted_low DROP gone;
ALTER TABLE parted ATTACH PARTITION parted_low FOR VALUES FROM (0) TO (10);
CREATE TABLE parted_high PARTITION OF parted FOR VALUES FROM (10) TO (200) PARTITION BY HASH (k);
CREATE TABLE parted_even PARTITION OF parted_high FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE parted_odd PARTITION OF parted_high FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE parted_rest PARTITION OF parted DEFAULT;
CREATE INDEX ON parted (a);

CREATE TABLE listed (k int, a int, t text DEFAULT 'l') PARTITION BY LIST (a);
CREATE TABLE listed_few PARTITION OF listed FOR VALUES IN (NULL, 1, 2);
CREATE TABLE listed_rest (a int, t text, k int);
ALTER TABLE listed ATTACH PARTITION listed_rest DEFAULT;

CREATE TABLE base (k int, a int DEFAULT 1, t text);
CREATE TABLE derived (extra int DEFAULT 9, t text, a int DEFAULT 6, k int);
ALTER TABLE derived INHERIT base;

CREATE TABLE triggered (k int PRIMARY KEY, a int, t text);
CREATE EXTENSION citext;
CREATE TABLE spelled (k numeric PRIMARY KEY, a int, t citext);
CREATE TABLE ruled (k int, a int DEFAULT 3, t text);
CREATE TABLE cascading (k int PRIMARY KEY REFERENCES plain ON UPDATE CASCADE ON DELETE CASCADE, a int, t text);
CREATE TABLE nulling (k int REFERENCES parted ON UPDATE CASCADE ON DELETE SET NULL DEFERRABLE INITIALLY DEFERRED, a int, t text);
CREATE TABLE grandchild (k int REFERENCES cascading ON UPDATE SET DEFAULT ON DELETE CASCADE, a int, t text) PARTITION BY LIST (k);
CREATE TABLE grandchild_none PARTITION OF grandchild FOR VALUES IN (NULL);
CREATE TABLE grandchild_rest PARTITION OF grandchild DEFAULT;

CREATE VIEW filtered AS SELECT t, a, k, a + k AS total FROM plain WHERE k % 3 > 0;
ALTER VIEW filtered ALTER t SET DEFAULT 'view';
CREATE VIEW checked AS SELECT k, a, t FROM filtered WHERE total IS DISTINCT FROM 20 WITH LOCAL CHECK OPTION;
CREATE VIEW barrier WITH (security_barrier) AS SELECT * FROM parted p WHERE EXISTS (SELECT FROM source s WHERE s.a = p.a);
CREATE VIEW instead AS SELECT k, b.a, b.t FROM base b JOIN source USING (k);

CREATE FUNCTION audit_row() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO audit VALUES (concat_ws(' ', TG_NAME, TG_TABLE_NAME, TG_OP, OLD, '>', NEW));
    RETURN CASE TG_OP WHEN 'DELETE' THEN OLD ELSE NEW END;
END $$;
-- PostgreSQL's transition tables lack the generated values of rows that were routed to a partition with another layout.
CREATE FUNCTION audit_rows() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
    unreliable text[];
BEGIN
    IF TG_TABLE_NAME IN ('parted', 'listed') AND TG_NAME IN ('inserted', 'updated') THEN
        SELECT array_agg(attname::text) INTO unreliable FROM pg_attribute WHERE attrelid = TG_RELID AND attgenerated <> '';
    END IF;
    INSERT INTO audit SELECT concat_ws(' ', TG_NAME, TG_TABLE_NAME, TG_OP,
        CASE WHEN unreliable IS NULL THEN c::text ELSE (to_jsonb(c) - unreliable)::text END) FROM changed c;
    RETURN NULL;
END $$;
CREATE FUNCTION adjust() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF coalesce(NEW.a, OLD.a) = 5 THEN RETURN NULL; END IF;
    IF TG_OP = 'DELETE' THEN RETURN OLD; END IF;
    NEW.t := upper(NEW.t);
    RETURN NEW;
END $$;
DO $$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY '{triggered, parted, listed, base, cascading}'::text[] LOOP
        EXECUTE format('
            CREATE TRIGGER each_row AFTER INSERT OR UPDATE OF k, t OR DELETE ON %1$I FOR ROW EXECUTE FUNCTION audit_row();
            CREATE TRIGGER grown AFTER UPDATE ON %1$I FOR ROW WHEN (NEW.a > OLD.a) EXECUTE FUNCTION audit_row();
            CREATE TRIGGER inserted AFTER INSERT ON %1$I REFERENCING NEW TABLE changed EXECUTE FUNCTION audit_rows();
            CREATE TRIGGER updated AFTER UPDATE ON %1$I REFERENCING NEW TABLE changed EXECUTE FUNCTION audit_rows();
            CREATE TRIGGER replaced AFTER UPDATE ON %1$I REFERENCING OLD TABLE changed EXECUTE FUNCTION audit_rows();
            CREATE TRIGGER deleted AFTER DELETE ON %1$I REFERENCING OLD TABLE changed EXECUTE FUNCTION audit_rows();
            CREATE TRIGGER begun BEFORE INSERT OR UPDATE OR DELETE ON %1$I EXECUTE FUNCTION audit_row();
            CREATE TRIGGER ended AFTER INSERT OR UPDATE OF a OR DELETE ON %1$I EXECUTE FUNCTION audit_row()', name);
    END LOOP;
    FOREACH name IN ARRAY '{triggered, listed_rest, derived}'::text[] LOOP
        EXECUTE format('CREATE TRIGGER adjust BEFORE INSERT OR UPDATE OR DELETE ON %I FOR ROW EXECUTE FUNCTION adjust()', name);
    END LOOP;
END $$;
CREATE TRIGGER instead INSTEAD OF INSERT OR UPDATE OR DELETE ON instead FOR ROW EXECUTE FUNCTION audit_row();
CREATE RULE noted AS ON DELETE TO ruled WHERE OLD.a > 1 DO ALSO INSERT INTO audit VALUES ('rule ' || OLD.k);
CREATE RULE copied AS ON UPDATE TO ruled DO ALSO INSERT INTO audit VALUES (concat_ws(' ', 'rule', OLD.k, NEW.a));

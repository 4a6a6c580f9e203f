-- A foreign key's action counts as a trigger while it runs. Its AFTER triggers fire when it is over.
CREATE TABLE parent (id int PRIMARY KEY);
CREATE TABLE child (id int REFERENCES parent ON DELETE CASCADE ON UPDATE CASCADE CHECK (id < 100));
INSERT INTO parent VALUES (1), (2), (3);
INSERT INTO child TABLE parent;
CREATE FUNCTION report() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    RAISE NOTICE '% at depth %', TG_NAME, pg_trigger_depth();
    RETURN coalesce(NEW, OLD);
END $$;
CREATE TRIGGER before_row BEFORE UPDATE OR DELETE ON child FOR EACH ROW EXECUTE FUNCTION report();
CREATE TRIGGER after_row AFTER UPDATE OR DELETE ON child FOR EACH ROW EXECUTE FUNCTION report();
CREATE TRIGGER only_direct BEFORE UPDATE OR DELETE ON child WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION report();
DELETE FROM child WHERE id = 1;
DELETE FROM parent WHERE id = 2;
UPDATE parent SET id = 4 WHERE id = 3;
DO $$BEGIN UPDATE parent SET id = 100 WHERE id = 4; EXCEPTION WHEN check_violation THEN RAISE NOTICE 'depth %', pg_trigger_depth(); END$$;
-- The condition of an AFTER STATEMENT trigger is tested within the action, and before any AFTER trigger has run.
CREATE TRIGGER after_direct AFTER DELETE ON child WHEN (pg_trigger_depth() = 0) EXECUTE FUNCTION report();
CREATE TRIGGER after_action AFTER DELETE ON child WHEN (pg_trigger_depth() = 1) EXECUTE FUNCTION report();
DELETE FROM child WHERE false;
CREATE FUNCTION has_children() RETURNS bool LANGUAGE plpgsql AS 'BEGIN RETURN EXISTS (TABLE child); END';
CREATE TRIGGER had_children AFTER DELETE ON parent WHEN (has_children()) EXECUTE FUNCTION report();
DELETE FROM parent;

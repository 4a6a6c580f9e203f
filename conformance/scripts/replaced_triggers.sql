-- CREATE OR REPLACE TRIGGER keeps the comments on the trigger and on its partitions' triggers.
CREATE FUNCTION keep_row() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
CREATE TABLE plain (a int);
CREATE TABLE parent (a int) PARTITION BY RANGE (a);
CREATE TABLE middle PARTITION OF parent FOR VALUES FROM (0) TO (10) PARTITION BY RANGE (a);
CREATE TABLE leaf PARTITION OF middle FOR VALUES FROM (0) TO (10);
CREATE TRIGGER audit BEFORE INSERT ON plain FOR EACH ROW EXECUTE FUNCTION keep_row();
CREATE TRIGGER audit BEFORE INSERT ON parent FOR EACH ROW EXECUTE FUNCTION keep_row();
CREATE TRIGGER own BEFORE INSERT ON leaf FOR EACH ROW EXECUTE FUNCTION keep_row();
COMMENT ON TRIGGER audit ON plain IS 'of a plain table';
COMMENT ON TRIGGER audit ON parent IS 'of the parent';
COMMENT ON TRIGGER audit ON leaf IS 'of a clone';
COMMENT ON TRIGGER own ON leaf IS 'of the partition alone';
CREATE OR REPLACE TRIGGER audit AFTER UPDATE ON plain FOR EACH STATEMENT EXECUTE FUNCTION keep_row();
CREATE OR REPLACE TRIGGER audit BEFORE UPDATE ON parent FOR EACH ROW EXECUTE FUNCTION keep_row();
CREATE OR REPLACE TRIGGER own BEFORE UPDATE ON parent FOR EACH ROW EXECUTE FUNCTION keep_row();
SELECT tgrelid::regclass::text AS relation, tgname, tgtype, obj_description(oid, 'pg_trigger') AS comment
FROM pg_trigger WHERE tgfoid = 'keep_row'::regproc ORDER BY 1, 2;
DROP TABLE plain, parent;
DROP FUNCTION keep_row();
SELECT count(*) FROM pg_description WHERE classoid = 'pg_trigger'::regclass;

-- A generated column does not make an update a change.
CREATE TABLE t (gone text, n numeric, twice numeric GENERATED ALWAYS AS (n * 2) STORED, note text);
ALTER TABLE t DROP gone;
INSERT INTO t VALUES (1), (NULL);
CREATE TRIGGER quiet BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger();
UPDATE t SET n = n RETURNING *;
UPDATE t SET n = n * 1.0 RETURNING *;
UPDATE t SET note = 'seen' WHERE n = 1 RETURNING *;

BEGIN;
SELECT id FROM jobs ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED \gset
DELETE FROM jobs WHERE id = :id;
INSERT INTO jobs_done VALUES (:id);
INSERT INTO jobs (payload) VALUES ('the next job');
COMMIT;

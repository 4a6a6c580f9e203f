SELECT 'the queue has changed its length' FROM jobs HAVING count(*) <> 10000;
SELECT 'a job was taken twice' FROM (SELECT id FROM jobs UNION ALL TABLE jobs_done) ids HAVING count(*) <> count(DISTINCT id);

CREATE TABLE jobs (id bigserial PRIMARY KEY, payload text NOT NULL);
CREATE TABLE jobs_done (id bigint NOT NULL);
INSERT INTO jobs (payload) SELECT md5(n::text) FROM generate_series(1, 10000) n;
ANALYZE jobs;

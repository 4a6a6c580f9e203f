-- start: --postgres-version 18
-- COPY's ON_ERROR, DEFAULT and other additions. CSV comes from a program: psql 15 sends an end marker, which is data now.
\pset format unaligned
\pset null -
CREATE DOMAIN positive AS int NOT NULL CHECK (value > 0);
CREATE TABLE t (id serial, n positive, word varchar(3) DEFAULT 'def');
COPY t FROM STDIN (ON_ERROR ignore, LOG_VERBOSITY verbose, DEFAULT '\D');
\D	1	\D
x	1	a
7	0	a
7	\N	a
7	1	long
\D	2	\\D
\.
COPY t FROM STDIN (ON_ERROR ignore, REJECT_LIMIT 1);
x	1	a
8	1	a
y	1	a
\.
COPY t FROM STDIN (ON_ERROR ignore);
8	1
\.
COPY t FROM STDIN (ON_ERROR ignore);
\N	1	a
\.
COPY t FROM STDIN (DEFAULT '\D');
8	\D	a
\.
COPY t FROM STDIN;
8	1	a\.
\.
CREATE MATERIALIZED VIEW m AS TABLE t WITH NO DATA;
COPY m TO STDOUT;
REFRESH MATERIALIZED VIEW m;
COPY m TO STDOUT;
COPY t TO STDOUT (DEFAULT 'd');
COPY t TO STDOUT (ON_ERROR stop);
COPY t TO STDOUT (REJECT_LIMIT 1);
COPY t TO STDOUT (LOG_VERBOSITY loud);
-- Long enough to be read ahead.
CREATE TABLE many (a int DEFAULT -1, b text);
\copy many FROM PROGRAM 'seq 3000 | sed "s/.*00$/bad/; s/.*5$/D/; s/$/,\"\"/"' (FORMAT csv, LOG_VERBOSITY default, ON_ERROR ignore, DEFAULT 'D', FORCE_NULL *)
SELECT count(*), count(b), sum(a), count(*) FILTER (WHERE a = -1) FROM many;

-- A column name that the client's encoding lacks is an error.
CREATE TABLE t (U&"\0436" int);
PREPARE q AS TABLE t;
SET client_encoding = latin1;
TABLE t;
EXECUTE q;
TABLE t \gdesc
SELECT count(*) FROM t;

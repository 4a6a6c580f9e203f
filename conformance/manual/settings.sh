redoubt start -D data
example ignore_case
sql "INSERT INTO users VALUES ('Ada@example.org')"
expect 1 "SELECT count(*) FROM users WHERE email = 'ada@EXAMPLE.org'"
example 'CREATE COLLATION rds'
expect '11 1-1 a _a ab _z' "SELECT string_agg(word, ' ' ORDER BY word) FROM unnest('{1-1,11,_a,a,ab,_z}'::text[]) word" moved
example pg_seclabel
printed postgres-15

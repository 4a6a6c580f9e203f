-- The table $1, whose partition key reads the column number $2 and is mended by the statements $3. Rows whose key has
-- changed are then moved, if need be to a new default partition. No trigger fires for that.
SELECT format('partition key of table %s', c.oid::regclass),
       'it has a cast to or from text that is not immutable',
       format(E'%sSET LOCAL session_replication_role = replica;\nDO %L;', $3, format(
           'DECLARE part regclass; move text; BEGIN '
           'FOR part IN SELECT inhrelid FROM pg_inherits WHERE inhparent = %1$L::regclass LOOP '
           'move := format(%2$L, %1$L, %3$L, part, coalesce(pg_get_partition_constraintdef(part), %4$L)); '
           'BEGIN EXECUTE move; EXCEPTION WHEN check_violation THEN '
           'CREATE TABLE %5$s.%6$I PARTITION OF %1$s DEFAULT; ALTER TABLE %5$s.%6$I OWNER TO %7$s; EXECUTE move; END; '
           'END LOOP; END',
           c.oid::regclass,
           'UPDATE %1$s SET %2$I = %2$I WHERE tableoid IN (SELECT relid FROM pg_partition_tree(%3$L)) AND NOT coalesce(%4$s, true)',
           attname, 'true', relnamespace::regnamespace, relname || '_misplaced', relowner::regrole))
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum = $2::int2
WHERE c.oid = $1::oid

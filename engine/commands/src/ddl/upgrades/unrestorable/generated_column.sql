-- The generated column $2 of the table $1 and its descendants, which has the problem $3. It becomes a plain column that
-- keeps its values, and a trigger computes each table's expression from then on.
WITH RECURSIVE tree (oid) AS (
    SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = tree.oid
), members AS (
    SELECT c.oid, relkind, relnamespace, attgenerated,
           CASE WHEN attgenerated <> '' THEN pg_get_expr(adbin, adrelid) END AS expression,
           format_type(atttypid, atttypmod) AS type
    FROM tree JOIN pg_class c USING (oid) JOIN pg_attribute ON attrelid = c.oid AND attname = $2
         LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum)
), root AS (
    -- One trigger on a partitioned table also serves its future partitions.
    SELECT *, relkind = 'p' AND NOT EXISTS (SELECT FROM members m WHERE m.expression IS DISTINCT FROM r.expression) AS is_uniform
    FROM members r WHERE oid = $1::oid
)
SELECT format('column %I of table %s', $2, root.oid::regclass), $3, concat_ws(E'\n',
    CASE WHEN root.attgenerated = 'v'
         -- A virtual column stores no values, and cannot lose its expression.
         THEN format(E'ALTER TABLE %1$s DROP %2$I;\nALTER TABLE %1$s ADD %2$I %3$s;\nUPDATE %1$s SET %2$I = %4$s;',
                     root.oid::regclass, $2, root.type, root.expression)
         ELSE format('ALTER TABLE %s ALTER %I DROP EXPRESSION IF EXISTS;', root.oid::regclass, $2) END,
    (SELECT string_agg(format(
         E'CREATE FUNCTION %1$s.%2$I() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog AS %3$L;\n'
          'CREATE TRIGGER %4$I BEFORE INSERT OR UPDATE ON %5$s FOR EACH ROW EXECUTE FUNCTION %1$s.%2$I();',
         m.relnamespace::regnamespace, format('compute_%s_%s', m.oid, $2),
         format('#variable_conflict use_column BEGIN SELECT %s INTO new.%I FROM (SELECT new.*) r; RETURN new; END', m.expression, $2),
         -- Triggers fire in the order of their names, and this one must be the last.
         'zz_compute_' || $2, m.oid::regclass), E'\n' ORDER BY m.oid)
     FROM members m
     WHERE m.expression IS NOT NULL AND CASE WHEN root.is_uniform THEN m.oid = root.oid ELSE m.relkind = 'r' END))
FROM root

CREATE FUNCTION hypopg_create_index(sql_order text, OUT indexrelid oid, OUT indexname text)
    RETURNS SETOF record STRICT LANGUAGE c AS '$libdir/hypopg', 'hypopg:create_index';
CREATE FUNCTION hypopg_drop_index(indexid oid)
    RETURNS bool STRICT LANGUAGE c AS '$libdir/hypopg', 'hypopg:drop_index';
CREATE FUNCTION hypopg_reset()
    RETURNS void LANGUAGE c AS '$libdir/hypopg', 'hypopg:reset';
CREATE FUNCTION hypopg_reset_index()
    RETURNS void LANGUAGE c AS '$libdir/hypopg', 'hypopg:reset';
CREATE FUNCTION hypopg_get_indexdef(indexid oid)
    RETURNS text STRICT LANGUAGE c AS '$libdir/hypopg', 'hypopg:get_indexdef';
CREATE FUNCTION hypopg_relation_size(indexid oid)
    RETURNS int8 STRICT LANGUAGE c AS '$libdir/hypopg', 'hypopg:relation_size';
CREATE FUNCTION hypopg(OUT indexname text, OUT indexrelid oid, OUT indrelid oid, OUT innatts int4, OUT indisunique bool,
    OUT indkey int2vector, OUT indcollation oidvector, OUT indclass oidvector, OUT indoption oidvector,
    OUT indexprs pg_node_tree, OUT indpred pg_node_tree, OUT amid oid)
    RETURNS SETOF record LANGUAGE c AS '$libdir/hypopg', 'hypopg:indexes';
CREATE FUNCTION hypopg_hide_index(indexid oid)
    RETURNS bool STRICT LANGUAGE c AS '$libdir/hypopg', 'hypopg:hide_index';
CREATE FUNCTION hypopg_unhide_index(indexid oid)
    RETURNS bool STRICT LANGUAGE c AS '$libdir/hypopg', 'hypopg:unhide_index';
CREATE FUNCTION hypopg_unhide_all_indexes()
    RETURNS void LANGUAGE c AS '$libdir/hypopg', 'hypopg:unhide_all_indexes';
CREATE FUNCTION hypopg_hidden_indexes()
    RETURNS TABLE (indexid oid) LANGUAGE c AS '$libdir/hypopg', 'hypopg:hidden_indexes';

CREATE VIEW hypopg_list_indexes AS
SELECT own.indexrelid, own.indexname AS index_name,
    (SELECT nspname FROM pg_catalog.pg_namespace WHERE oid = tab.relnamespace) AS schema_name,
    coalesce(tab.relname, '<dropped>') AS table_name,
    (SELECT amname FROM pg_catalog.pg_am WHERE oid = own.amid) AS am_name
FROM hypopg() own LEFT JOIN pg_catalog.pg_class tab ON tab.oid = own.indrelid
ORDER BY 1;

CREATE VIEW hypopg_hidden_indexes AS
SELECT indexrelid, index_name, schema_name, table_name, am_name, is_hypo
FROM (
    SELECT indexrelid, ind.relname, nspname, tab.relname, amname, false
    FROM pg_catalog.pg_index JOIN pg_catalog.pg_class ind ON ind.oid = indexrelid
        JOIN pg_catalog.pg_class tab ON tab.oid = indrelid
        JOIN pg_catalog.pg_namespace nsp ON nsp.oid = tab.relnamespace
        JOIN pg_catalog.pg_am am ON am.oid = ind.relam
    UNION ALL
    SELECT indexrelid, index_name::name, schema_name, table_name, am_name, true FROM hypopg_list_indexes
) every_index (indexrelid, index_name, schema_name, table_name, am_name, is_hypo)
WHERE indexrelid IN (SELECT indexid FROM hypopg_hidden_indexes())
ORDER BY 1;

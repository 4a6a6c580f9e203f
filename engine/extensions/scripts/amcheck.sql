CREATE FUNCTION bt_index_check(index regclass)
    RETURNS void STRICT LANGUAGE c AS '$libdir/amcheck', 'amcheck:bt_index_check';
CREATE FUNCTION bt_index_check(index regclass, heapallindexed bool)
    RETURNS void STRICT LANGUAGE c AS '$libdir/amcheck', 'amcheck:bt_index_check';
CREATE FUNCTION bt_index_parent_check(index regclass)
    RETURNS void STRICT LANGUAGE c AS '$libdir/amcheck', 'amcheck:bt_index_parent_check';
CREATE FUNCTION bt_index_parent_check(index regclass, heapallindexed bool)
    RETURNS void STRICT LANGUAGE c AS '$libdir/amcheck', 'amcheck:bt_index_parent_check';
CREATE FUNCTION bt_index_parent_check(index regclass, heapallindexed bool, rootdescend bool)
    RETURNS void STRICT LANGUAGE c AS '$libdir/amcheck', 'amcheck:bt_index_parent_check';
CREATE FUNCTION verify_heapam(relation regclass, on_error_stop bool = false, check_toast bool = false,
        skip text = 'none', startblock int8 = NULL, endblock int8 = NULL,
        OUT blkno int8, OUT offnum int4, OUT attnum int4, OUT msg text)
    RETURNS SETOF record LANGUAGE c AS '$libdir/amcheck', 'amcheck:verify_heapam';

REVOKE ALL ON FUNCTION
    bt_index_check(regclass), bt_index_check(regclass, bool), bt_index_parent_check(regclass),
    bt_index_parent_check(regclass, bool), bt_index_parent_check(regclass, bool, bool), verify_heapam
    FROM PUBLIC;

CREATE FUNCTION bt_index_check(index regclass, heapallindexed bool, checkunique bool)
    RETURNS void STRICT LANGUAGE c AS '$libdir/amcheck', 'amcheck:bt_index_check';
CREATE FUNCTION bt_index_parent_check(index regclass, heapallindexed bool, rootdescend bool, checkunique bool)
    RETURNS void STRICT LANGUAGE c AS '$libdir/amcheck', 'amcheck:bt_index_parent_check';
CREATE FUNCTION gin_index_check(index regclass)
    RETURNS void STRICT LANGUAGE c AS '$libdir/amcheck', 'amcheck:gin_index_check';

REVOKE ALL ON FUNCTION
    bt_index_check(regclass, bool, bool), bt_index_parent_check(regclass, bool, bool, bool), gin_index_check(regclass)
    FROM PUBLIC;

//! Rewrites of the query tree, before anything is costed.

pub(crate) mod anti_joins;
pub(crate) mod common_conjuncts;
pub(crate) mod constant_relations;
pub(crate) mod copies;
pub(crate) mod expand;
pub(crate) mod fold;
pub(crate) mod grouped_subquery;
pub(crate) mod grouping_keys;
pub(crate) mod join_pushdown;
pub(crate) mod join_removal;
pub(crate) mod join_rows;
pub(crate) mod large_arrays;
pub(crate) mod modify_targets;
pub(crate) mod placeholder;
pub(crate) mod prepare;
pub(crate) mod pullup;
pub(crate) mod pushdown;
pub(crate) mod range_bounds;
pub(crate) mod range_table;
pub(crate) mod reduce_outer_joins;
pub(crate) mod row_lists;
pub(crate) mod row_use;
pub(crate) mod sublink_joins;
pub(crate) mod uncorrelated_exists;
pub(crate) mod virtual_columns;

//! Views, materialized views and rules.

mod concurrent_refresh;
pub(crate) mod materialized_view;
pub(crate) mod rule;
pub(crate) mod view;

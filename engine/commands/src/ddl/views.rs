//! Views, materialized views and rules.

pub(crate) mod materialized_view;
pub(crate) mod rule;
pub(crate) mod view;

//! The `btree_gin` extension: GIN operator classes for ordered types, so that such columns can share an index with
//! arrays and documents.

use crate::Extension;
use crate::btree_gist::{SUPPORTED_TYPE_NAMES, btree_key};
use crate::definition::{COMPARISON_OPERATORS, ExtensionDefinition};
use redoubt_error::PgResult;
use redoubt_functions::{Datum, Env, GinClass, GinQuery, Oid, types};

pub(crate) const EXTENSION: Extension = Extension {
    name: "btree_gin",
    version: "1.3",
    comment: "GIN operator classes for ordered types",
    trusted: true,
    define_objects,
};

/// A GIN operator class that indexes each value under a single key, which is the value's B-tree key. The field is the
/// type's OID, which only matters for `bpchar`.
#[derive(Debug)]
struct OrderedGinClass(Oid);

fn define_objects(x: &mut ExtensionDefinition) {
    for &name in SUPPORTED_TYPE_NAMES.iter().chain(&["char", "name", "varchar"]) {
        let code = if name == "bpchar" { &OrderedGinClass(types::BPCHAR) } else { &OrderedGinClass(0) };
        let class = x.gin_class(&format!("{}_ops", name.trim_start_matches("any")), name, code);
        class.left_type = match name {
            "cidr" => "inet",
            "varchar" => "text",
            other => other,
        };
        class.with_strategy_operators(&COMPARISON_OPERATORS);
    }
}

impl GinClass for OrderedGinClass {
    fn extract_keys(&self, value: &Datum, keys: &mut Vec<Vec<u8>>) -> PgResult<()> {
        btree_key(self.0, value).map(|key| keys.push(key))
    }

    fn extract_query(&self, value: &Datum, strategy: i16, _: &dyn Env) -> PgResult<GinQuery> {
        let key = btree_key(self.0, value)?;
        Ok(match strategy {
            1 | 2 => GinQuery::Between(None, Some(key)),
            3 => GinQuery::Key(key),
            _ => GinQuery::Between(Some(key), None),
        })
    }

    fn needs_no_recheck(&self, _: &Datum, strategy: i16) -> bool {
        strategy == 3
    }
}

//! The VALUE keyword in a domain's constraints.
//!
//! VALUE is analyzed as the column `value` of a one-column table.

use crate::expressions::ddl_expr::ExpressionTableInfo;
use redoubt_catalog::CatalogView;
use redoubt_catalog::rows::PgType;
use redoubt_error::PgResult;
use redoubt_functions::{Attribute, TupleDesc};

/// The column name that represents VALUE.
const VALUE_COLUMN_NAME: &str = "value";

/// Builds the one-column pseudo-table that represents VALUE when a domain's constraints are analyzed. VALUE has the
/// collation of the base type, whatever the domain's own is.
///
/// # Errors
/// Fails if a catalog lookup fails.
pub fn domain_value_pseudo_table(
    domain: &PgType,
    catalog: &CatalogView<'_>,
) -> PgResult<ExpressionTableInfo> {
    let mut attribute = Attribute::new(VALUE_COLUMN_NAME, catalog.base_type(domain.typbasetype, -1)?.0);
    attribute.typmod = domain.typtypmod;
    attribute.collation = catalog.require_type(domain.typbasetype)?.row.typcollation;
    Ok(ExpressionTableInfo {
        // An empty name, which no condition can refer to.
        name: "".into(),
        relid: 0,
        desc: TupleDesc::new(vec![attribute]),
        row_type: 0,
    })
}

/// Converts the word `value` to the upper-case keyword VALUE in a deparsed domain constraint, as PostgreSQL prints it.
pub(crate) fn uppercase_value_keyword(printed: &str) -> String {
    let mut out = String::with_capacity(printed.len());
    let mut rest = printed;
    let mut before = ' ';
    while let Some(first) = rest.chars().next() {
        let word: usize =
            rest.find(|c: char| !c.is_alphanumeric() && c != '_' && c != '$').unwrap_or(rest.len());
        let len = match first {
            '\'' | '"' => rest[1..].find(first).map_or(rest.len(), |end| end + 2),
            _ if word > 0 => word,
            other => other.len_utf8(),
        };
        let (token, tail) = rest.split_at(len);
        let is_value =
            token == VALUE_COLUMN_NAME && !matches!(before, '.' | ':') && !tail.starts_with(['(', '.']);
        out.push_str(if is_value { "VALUE" } else { token });
        before = first;
        rest = tail;
    }
    out
}

#[cfg(test)]
mod tests {
    use super::uppercase_value_keyword;

    #[test]
    fn only_the_value_keyword_is_uppercased() {
        let check = |text: &str, expect: &str| assert_eq!(uppercase_value_keyword(text), expect);
        check("(value > 0)", "(VALUE > 0)");
        check("value", "VALUE");
        check("((value).value = 'value''value'::text)", "((VALUE).value = 'value''value'::text)");
        check("(valued = \"value\") AND values.value", "(valued = \"value\") AND values.value");
        check("value(value, _value)", "value(VALUE, _value)");
        check("(VALUE ~ 'ä'::text)", "(VALUE ~ 'ä'::text)");
    }
}

//! TPC-H's queries with their parameters filled in.

use tpchgen::q_and_a::queries;

/// The validation values of each query's parameters, ordered by parameter number (TPC-H specification, clause 2.4).
const QUERY_PARAMETER_VALUES: [&[&str]; 22] = [
    &["90"],
    &["15", "BRASS", "EUROPE"],
    &["BUILDING", "1995-03-15"],
    &["1993-07-01"],
    &["ASIA", "1994-01-01"],
    &["1994-01-01", "0.06", "24"],
    &["FRANCE", "GERMANY"],
    &["BRAZIL", "AMERICA", "ECONOMY ANODIZED STEEL"],
    &["green"],
    &["1993-10-01"],
    // The second parameter is 0.0001 divided by the scale factor, and is filled in later.
    &["GERMANY", ""],
    &["MAIL", "SHIP", "1994-01-01"],
    &["special", "requests"],
    &["1995-09-01"],
    &["1996-01-01"],
    &["Brand#45", "MEDIUM POLISHED", "49", "14", "23", "45", "19", "3", "36", "9"],
    &["Brand#23", "MED BOX"],
    &["300"],
    &["Brand#12", "Brand#23", "Brand#34", "1", "10", "20"],
    &["forest", "1994-01-01", "CANADA"],
    &["SAUDI ARABIA"],
    &["13", "31", "23", "29", "30", "18", "17"],
];

/// Returns the text of query `number` (1 to 22) for the given scale factor.
pub fn query(number: u32, scale_factor: f64) -> Result<String, String> {
    let unknown = || format!("TPC-H has no query {number}");
    let text = i32::try_from(number).ok().and_then(queries::query).ok_or_else(unknown)?;
    let parameters = QUERY_PARAMETER_VALUES.get(number as usize - 1).ok_or_else(unknown)?;
    let fraction = format!("{:.10}", 0.0001 / scale_factor);
    // Remove syntax that PostgreSQL does not accept: an interval's day precision and the stream number in a view name.
    let mut filled = text.replace(" day (3)", " day").replace("revenue:s", "revenue_0");
    // Use the variant of Q15 with a common table expression, which a read-only instance can run too.
    if let Some((view, query)) =
        filled.strip_suffix("drop view revenue_0;").and_then(|two| two.split_once(';'))
    {
        filled = format!("{}){query}", view.replacen("create view", "with", 1).replacen(") as", ") as (", 1));
    }
    // Replace the highest number first, because `:1` is a prefix of `:10`.
    for (index, value) in parameters.iter().enumerate().rev() {
        let value = if value.is_empty() { &fraction } else { *value };
        filled = filled.replace(&format!(":{}", index + 1), value);
    }
    Ok(filled)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_tpch_query_parameters_are_substituted() {
        for number in 1..=22 {
            let text = query(number, 0.1).expect("a query");
            assert!(!text.contains(':'), "query {number}: {text}");
        }
        assert!(!query(15, 1.0).expect("a query").contains("view"));
        assert!(query(23, 1.0).is_err());
        assert!(query(11, 0.1).expect("a query").contains("* 0.0010000000"));
        assert!(query(16, 1.0).expect("a query").contains("in (49, 14, 23, 45, 19, 3, 36, 9)"));
    }
}

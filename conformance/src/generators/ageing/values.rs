//! Sample values and conversions for column types. Types are named as `format_type` prints them.

/// The types of the columns that are added to test tables, each with sample values. Most of the samples compare as
/// equal to one another but are not identical.
pub(super) const ADDED_COLUMN_TYPES: &[(&str, &[&str])] = &[
    ("text", &["ann", "Ann", ""]),
    ("character varying(9)", &["ann", "ann ", "bob"]),
    ("citext", &["ann", "Ann", "ANN", "bob"]),
    ("numeric", &["1", "1.0", "1.00", "2"]),
    ("interval", &["1 day", "24:00", "1 mon", "30 days"]),
    ("jsonb", &["[1]", "[1.0]", r#"{"a": 1}"#, r#"{"a": 1.00}"#]),
    ("bytea", &["", "ann"]),
    ("text[]", &["{}", "{ann,NULL}"]),
    ("timestamp without time zone", &["2024-03-10", "2024-03-10 02:30", "infinity"]),
    ("integer", &["0", "1", "2"]),
];

pub(super) fn is_integer(of: &str) -> bool {
    matches!(of, "smallint" | "integer" | "bigint")
}

/// Returns an expression that casts to a value of this type that is large enough for TOAST. `@` stands for the current
/// value, and `?` for the argument of `ageing.long`.
pub(super) fn large_value_expr(of: &str) -> Option<&'static str> {
    Some(match of {
        // Values that were equal stay equal.
        "text" | "character varying" | "bpchar" | "citext" => "concat(left(@::text, 12), ageing.long(?))",
        "bytea" => "ageing.long(?)",
        "numeric" => {
            "'1.' || translate(left(ageing.long(?) || ageing.long(? + 1000), 11500), 'abcdef', '123456')"
        }
        "json" | "jsonb" => "jsonb_build_object('a', 1, 'words', ageing.words(?))",
        "text[]" | "citext[]" | "bpchar[]" => "ageing.words(?)",
        "integer[]" | "numeric[]" => "array_fill(?, ARRAY[1100])",
        "bit varying" => "'x' || ageing.long(?) || ageing.long(? + 1000)",
        "tsvector" => "array_to_tsvector(ageing.words(? * 2 + 1))",
        "hstore" => "hstore('cat', ageing.long(?))",
        "geometry" | "geography" => {
            "SELECT 'LINESTRING(' || string_agg(i / 64.0 || ' ' || ? + i % 2, ',' ORDER BY i) || ')' FROM generate_series(1, 280) i"
        }
        _ => return None,
    })
}

/// Returns the types to which a column can be changed without a table rewrite. Types with different operators are
/// included only for a column that was added after the table's creation (`is_added`).
pub(super) fn rewrite_free_target_types(of: &str, is_added: bool) -> &'static [&'static str] {
    match of.split_once('(').map_or((of, false), |(name, _)| (name, true)) {
        _ if of.ends_with("[]") => &[],
        ("character varying", true) => &["varchar(200)", "varchar", "text"],
        ("character varying", false) => &["text"],
        ("text", _) if is_added => &["varchar", "citext", "citext"],
        ("text", _) => &["varchar"],
        ("timestamp without time zone", _) if is_added => &["timestamptz"],
        ("timestamp with time zone", _) if is_added => &["timestamp"],
        ("numeric", true) => &["numeric"],
        ("interval", true) => &["interval"],
        ("bit varying", true) => &["varbit"],
        _ => &[],
    }
}

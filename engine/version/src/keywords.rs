//! The keywords of the cluster's version, as `pg_get_keywords()` lists them.

use crate::PostgresVersion;
use std::sync::LazyLock;

/// The contexts in which a keyword may be used as a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeywordCategory {
    /// Usable as any name.
    Unreserved,
    /// Usable as a column or table name, not as a function or type name.
    ColumnName,
    /// Usable as a function or type name, not as a column name.
    TypeOrFunction,
    /// Not usable as a name, except after AS.
    Reserved,
}

/// An entry in the table of SQL keywords.
#[derive(Clone, Copy)]
struct KeywordEntry {
    word: &'static str,
    category: KeywordCategory,
    /// Whether the keyword can be a column label without AS.
    can_be_bare_label: bool,
}

/// The category of a word (lower case), if it is a keyword.
pub fn category(word: &str) -> Option<KeywordCategory> {
    lookup(word).map(|e| e.category)
}

/// Whether a lower-case word may be a column label without AS. This is true for all words that are not keywords.
pub fn is_bare_label(word: &str) -> bool {
    lookup(word).is_none_or(|e| e.can_be_bare_label)
}

/// Whether an identifier must be quoted when it is printed because it is a keyword.
pub fn needs_quoting(word: &str) -> bool {
    category(word).is_some_and(|c| c != KeywordCategory::Unreserved)
}

/// Every keyword with its category and whether it may be a column label without AS, in order.
pub fn all_keywords() -> impl Iterator<Item = (&'static str, KeywordCategory, bool)> {
    keyword_table(PostgresVersion::current())
        .iter()
        .map(|entry| (entry.word, entry.category, entry.can_be_bare_label))
}

fn lookup(word: &str) -> Option<&'static KeywordEntry> {
    let table = keyword_table(PostgresVersion::current());
    // Most comparisons end at the first byte, so a call of `memcmp` does not pay.
    table.binary_search_by(|e| e.word.bytes().cmp(word.bytes())).ok().map(|i| &table[i])
}

fn keyword_table(version: PostgresVersion) -> &'static [KeywordEntry] {
    static KEYWORDS_18: LazyLock<Vec<KeywordEntry>> = LazyLock::new(|| {
        let kept = KEYWORDS.iter().filter(|entry| entry.word != "recheck");
        let mut all: Vec<KeywordEntry> = kept.chain(KEYWORDS_ADDED_IN_18).copied().collect();
        all.sort_by_key(|entry| entry.word);
        all
    });
    match version {
        PostgresVersion::V15 => KEYWORDS,
        PostgresVersion::V18 => &KEYWORDS_18,
    }
}

const fn unreserved_keyword(word: &'static str, can_be_bare_label: bool) -> KeywordEntry {
    KeywordEntry { word, category: KeywordCategory::Unreserved, can_be_bare_label }
}
const fn col_name_keyword(word: &'static str, can_be_bare_label: bool) -> KeywordEntry {
    KeywordEntry { word, category: KeywordCategory::ColumnName, can_be_bare_label }
}
const fn type_or_func_keyword(word: &'static str, can_be_bare_label: bool) -> KeywordEntry {
    KeywordEntry { word, category: KeywordCategory::TypeOrFunction, can_be_bare_label }
}
const fn reserved_keyword(word: &'static str, can_be_bare_label: bool) -> KeywordEntry {
    KeywordEntry { word, category: KeywordCategory::Reserved, can_be_bare_label }
}

#[rustfmt::skip]
static KEYWORDS_ADDED_IN_18: &[KeywordEntry] = &[
    unreserved_keyword("absent", true), unreserved_keyword("conditional", true), unreserved_keyword("empty", true), unreserved_keyword("enforced", true), unreserved_keyword("error", true),
    unreserved_keyword("format", true), unreserved_keyword("indent", true), col_name_keyword("json", true), col_name_keyword("json_array", true), col_name_keyword("json_arrayagg", true),
    col_name_keyword("json_exists", true), col_name_keyword("json_object", true), col_name_keyword("json_objectagg", true), col_name_keyword("json_query", true),
    col_name_keyword("json_scalar", true), col_name_keyword("json_serialize", true), col_name_keyword("json_table", true), col_name_keyword("json_value", true),
    unreserved_keyword("keep", true), unreserved_keyword("keys", true), col_name_keyword("merge_action", true), unreserved_keyword("nested", true), unreserved_keyword("objects", true),
    unreserved_keyword("omit", true), unreserved_keyword("path", true), unreserved_keyword("period", true), unreserved_keyword("plan", true), unreserved_keyword("quotes", true),
    unreserved_keyword("scalar", true), unreserved_keyword("source", true), unreserved_keyword("string", true), reserved_keyword("system_user", true), unreserved_keyword("target", true),
    unreserved_keyword("unconditional", true), unreserved_keyword("virtual", true),
];

/// The keywords of PostgreSQL 15, sorted alphabetically.
#[rustfmt::skip]
static KEYWORDS: &[KeywordEntry] = &[
    unreserved_keyword("abort", true), unreserved_keyword("absolute", true), unreserved_keyword("access", true), unreserved_keyword("action", true), unreserved_keyword("add", true),
    unreserved_keyword("admin", true), unreserved_keyword("after", true), unreserved_keyword("aggregate", true), reserved_keyword("all", true), unreserved_keyword("also", true),
    unreserved_keyword("alter", true), unreserved_keyword("always", true), reserved_keyword("analyse", true), reserved_keyword("analyze", true), reserved_keyword("and", true),
    reserved_keyword("any", true), reserved_keyword("array", false), reserved_keyword("as", false), reserved_keyword("asc", true), unreserved_keyword("asensitive", true),
    unreserved_keyword("assertion", true), unreserved_keyword("assignment", true), reserved_keyword("asymmetric", true), unreserved_keyword("at", true), unreserved_keyword("atomic", true),
    unreserved_keyword("attach", true), unreserved_keyword("attribute", true), type_or_func_keyword("authorization", true), unreserved_keyword("backward", true), unreserved_keyword("before", true),
    unreserved_keyword("begin", true), col_name_keyword("between", true), col_name_keyword("bigint", true), type_or_func_keyword("binary", true), col_name_keyword("bit", true),
    col_name_keyword("boolean", true), reserved_keyword("both", true), unreserved_keyword("breadth", true), unreserved_keyword("by", true), unreserved_keyword("cache", true), unreserved_keyword("call", true),
    unreserved_keyword("called", true), unreserved_keyword("cascade", true), unreserved_keyword("cascaded", true), reserved_keyword("case", true), reserved_keyword("cast", true),
    unreserved_keyword("catalog", true), unreserved_keyword("chain", true), col_name_keyword("char", false), col_name_keyword("character", false), unreserved_keyword("characteristics", true),
    reserved_keyword("check", true), unreserved_keyword("checkpoint", true), unreserved_keyword("class", true), unreserved_keyword("close", true), unreserved_keyword("cluster", true),
    col_name_keyword("coalesce", true), reserved_keyword("collate", true), type_or_func_keyword("collation", true), reserved_keyword("column", true), unreserved_keyword("columns", true),
    unreserved_keyword("comment", true), unreserved_keyword("comments", true), unreserved_keyword("commit", true), unreserved_keyword("committed", true), unreserved_keyword("compression", true),
    type_or_func_keyword("concurrently", true), unreserved_keyword("configuration", true), unreserved_keyword("conflict", true), unreserved_keyword("connection", true),
    reserved_keyword("constraint", true), unreserved_keyword("constraints", true), unreserved_keyword("content", true), unreserved_keyword("continue", true),
    unreserved_keyword("conversion", true), unreserved_keyword("copy", true), unreserved_keyword("cost", true), reserved_keyword("create", false), type_or_func_keyword("cross", true),
    unreserved_keyword("csv", true), unreserved_keyword("cube", true), unreserved_keyword("current", true), reserved_keyword("current_catalog", true), reserved_keyword("current_date", true),
    reserved_keyword("current_role", true), type_or_func_keyword("current_schema", true), reserved_keyword("current_time", true), reserved_keyword("current_timestamp", true),
    reserved_keyword("current_user", true), unreserved_keyword("cursor", true), unreserved_keyword("cycle", true), unreserved_keyword("data", true), unreserved_keyword("database", true),
    unreserved_keyword("day", false), unreserved_keyword("deallocate", true), col_name_keyword("dec", true), col_name_keyword("decimal", true), unreserved_keyword("declare", true),
    reserved_keyword("default", true), unreserved_keyword("defaults", true), reserved_keyword("deferrable", true), unreserved_keyword("deferred", true), unreserved_keyword("definer", true),
    unreserved_keyword("delete", true), unreserved_keyword("delimiter", true), unreserved_keyword("delimiters", true), unreserved_keyword("depends", true), unreserved_keyword("depth", true),
    reserved_keyword("desc", true), unreserved_keyword("detach", true), unreserved_keyword("dictionary", true), unreserved_keyword("disable", true), unreserved_keyword("discard", true),
    reserved_keyword("distinct", true), reserved_keyword("do", true), unreserved_keyword("document", true), unreserved_keyword("domain", true), unreserved_keyword("double", true),
    unreserved_keyword("drop", true), unreserved_keyword("each", true), reserved_keyword("else", true), unreserved_keyword("enable", true), unreserved_keyword("encoding", true),
    unreserved_keyword("encrypted", true), reserved_keyword("end", true), unreserved_keyword("enum", true), unreserved_keyword("escape", true), unreserved_keyword("event", true),
    reserved_keyword("except", false), unreserved_keyword("exclude", true), unreserved_keyword("excluding", true), unreserved_keyword("exclusive", true), unreserved_keyword("execute", true),
    col_name_keyword("exists", true), unreserved_keyword("explain", true), unreserved_keyword("expression", true), unreserved_keyword("extension", true), unreserved_keyword("external", true),
    col_name_keyword("extract", true), reserved_keyword("false", true), unreserved_keyword("family", true), reserved_keyword("fetch", false), unreserved_keyword("filter", false),
    unreserved_keyword("finalize", true), unreserved_keyword("first", true), col_name_keyword("float", true), unreserved_keyword("following", true), reserved_keyword("for", false),
    unreserved_keyword("force", true), reserved_keyword("foreign", true), unreserved_keyword("forward", true), type_or_func_keyword("freeze", true), reserved_keyword("from", false),
    type_or_func_keyword("full", true), unreserved_keyword("function", true), unreserved_keyword("functions", true), unreserved_keyword("generated", true), unreserved_keyword("global", true),
    reserved_keyword("grant", false), unreserved_keyword("granted", true), col_name_keyword("greatest", true), reserved_keyword("group", false), col_name_keyword("grouping", true),
    unreserved_keyword("groups", true), unreserved_keyword("handler", true), reserved_keyword("having", false), unreserved_keyword("header", true), unreserved_keyword("hold", true),
    unreserved_keyword("hour", false), unreserved_keyword("identity", true), unreserved_keyword("if", true), type_or_func_keyword("ilike", true), unreserved_keyword("immediate", true),
    unreserved_keyword("immutable", true), unreserved_keyword("implicit", true), unreserved_keyword("import", true), reserved_keyword("in", true), unreserved_keyword("include", true),
    unreserved_keyword("including", true), unreserved_keyword("increment", true), unreserved_keyword("index", true), unreserved_keyword("indexes", true), unreserved_keyword("inherit", true),
    unreserved_keyword("inherits", true), reserved_keyword("initially", true), unreserved_keyword("inline", true), type_or_func_keyword("inner", true), col_name_keyword("inout", true),
    unreserved_keyword("input", true), unreserved_keyword("insensitive", true), unreserved_keyword("insert", true), unreserved_keyword("instead", true), col_name_keyword("int", true),
    col_name_keyword("integer", true), reserved_keyword("intersect", false), col_name_keyword("interval", true), reserved_keyword("into", false), unreserved_keyword("invoker", true),
    type_or_func_keyword("is", true), type_or_func_keyword("isnull", false), unreserved_keyword("isolation", true), type_or_func_keyword("join", true), unreserved_keyword("key", true),
    unreserved_keyword("label", true), unreserved_keyword("language", true), unreserved_keyword("large", true), unreserved_keyword("last", true), reserved_keyword("lateral", true),
    reserved_keyword("leading", true), unreserved_keyword("leakproof", true), col_name_keyword("least", true), type_or_func_keyword("left", true), unreserved_keyword("level", true),
    type_or_func_keyword("like", true), reserved_keyword("limit", false), unreserved_keyword("listen", true), unreserved_keyword("load", true), unreserved_keyword("local", true),
    reserved_keyword("localtime", true), reserved_keyword("localtimestamp", true), unreserved_keyword("location", true), unreserved_keyword("lock", true), unreserved_keyword("locked", true),
    unreserved_keyword("logged", true), unreserved_keyword("mapping", true), unreserved_keyword("match", true), unreserved_keyword("matched", true), unreserved_keyword("materialized", true),
    unreserved_keyword("maxvalue", true), unreserved_keyword("merge", true), unreserved_keyword("method", true), unreserved_keyword("minute", false), unreserved_keyword("minvalue", true),
    unreserved_keyword("mode", true), unreserved_keyword("month", false), unreserved_keyword("move", true), unreserved_keyword("name", true), unreserved_keyword("names", true),
    col_name_keyword("national", true), type_or_func_keyword("natural", true), col_name_keyword("nchar", true), unreserved_keyword("new", true), unreserved_keyword("next", true),
    unreserved_keyword("nfc", true), unreserved_keyword("nfd", true), unreserved_keyword("nfkc", true), unreserved_keyword("nfkd", true), unreserved_keyword("no", true), col_name_keyword("none", true),
    col_name_keyword("normalize", true), unreserved_keyword("normalized", true), reserved_keyword("not", true), unreserved_keyword("nothing", true), unreserved_keyword("notify", true),
    type_or_func_keyword("notnull", false), unreserved_keyword("nowait", true), reserved_keyword("null", true), col_name_keyword("nullif", true), unreserved_keyword("nulls", true),
    col_name_keyword("numeric", true), unreserved_keyword("object", true), unreserved_keyword("of", true), unreserved_keyword("off", true), reserved_keyword("offset", false), unreserved_keyword("oids", true),
    unreserved_keyword("old", true), reserved_keyword("on", false), reserved_keyword("only", true), unreserved_keyword("operator", true), unreserved_keyword("option", true),
    unreserved_keyword("options", true), reserved_keyword("or", true), reserved_keyword("order", false), unreserved_keyword("ordinality", true), unreserved_keyword("others", true),
    col_name_keyword("out", true), type_or_func_keyword("outer", true), unreserved_keyword("over", false), type_or_func_keyword("overlaps", false), col_name_keyword("overlay", true),
    unreserved_keyword("overriding", true), unreserved_keyword("owned", true), unreserved_keyword("owner", true), unreserved_keyword("parallel", true), unreserved_keyword("parameter", true),
    unreserved_keyword("parser", true), unreserved_keyword("partial", true), unreserved_keyword("partition", true), unreserved_keyword("passing", true), unreserved_keyword("password", true),
    reserved_keyword("placing", true), unreserved_keyword("plans", true), unreserved_keyword("policy", true), col_name_keyword("position", true), unreserved_keyword("preceding", true),
    col_name_keyword("precision", false), unreserved_keyword("prepare", true), unreserved_keyword("prepared", true), unreserved_keyword("preserve", true), reserved_keyword("primary", true),
    unreserved_keyword("prior", true), unreserved_keyword("privileges", true), unreserved_keyword("procedural", true), unreserved_keyword("procedure", true),
    unreserved_keyword("procedures", true), unreserved_keyword("program", true), unreserved_keyword("publication", true), unreserved_keyword("quote", true), unreserved_keyword("range", true),
    unreserved_keyword("read", true), col_name_keyword("real", true), unreserved_keyword("reassign", true), unreserved_keyword("recheck", true), unreserved_keyword("recursive", true),
    unreserved_keyword("ref", true), reserved_keyword("references", true), unreserved_keyword("referencing", true), unreserved_keyword("refresh", true), unreserved_keyword("reindex", true),
    unreserved_keyword("relative", true), unreserved_keyword("release", true), unreserved_keyword("rename", true), unreserved_keyword("repeatable", true), unreserved_keyword("replace", true),
    unreserved_keyword("replica", true), unreserved_keyword("reset", true), unreserved_keyword("restart", true), unreserved_keyword("restrict", true), unreserved_keyword("return", true),
    reserved_keyword("returning", false), unreserved_keyword("returns", true), unreserved_keyword("revoke", true), type_or_func_keyword("right", true), unreserved_keyword("role", true),
    unreserved_keyword("rollback", true), unreserved_keyword("rollup", true), unreserved_keyword("routine", true), unreserved_keyword("routines", true), col_name_keyword("row", true),
    unreserved_keyword("rows", true), unreserved_keyword("rule", true), unreserved_keyword("savepoint", true), unreserved_keyword("schema", true), unreserved_keyword("schemas", true),
    unreserved_keyword("scroll", true), unreserved_keyword("search", true), unreserved_keyword("second", false), unreserved_keyword("security", true), reserved_keyword("select", true),
    unreserved_keyword("sequence", true), unreserved_keyword("sequences", true), unreserved_keyword("serializable", true), unreserved_keyword("server", true), unreserved_keyword("session", true),
    reserved_keyword("session_user", true), unreserved_keyword("set", true), col_name_keyword("setof", true), unreserved_keyword("sets", true), unreserved_keyword("share", true),
    unreserved_keyword("show", true), type_or_func_keyword("similar", true), unreserved_keyword("simple", true), unreserved_keyword("skip", true), col_name_keyword("smallint", true),
    unreserved_keyword("snapshot", true), reserved_keyword("some", true), unreserved_keyword("sql", true), unreserved_keyword("stable", true), unreserved_keyword("standalone", true),
    unreserved_keyword("start", true), unreserved_keyword("statement", true), unreserved_keyword("statistics", true), unreserved_keyword("stdin", true), unreserved_keyword("stdout", true),
    unreserved_keyword("storage", true), unreserved_keyword("stored", true), unreserved_keyword("strict", true), unreserved_keyword("strip", true), unreserved_keyword("subscription", true),
    col_name_keyword("substring", true), unreserved_keyword("support", true), reserved_keyword("symmetric", true), unreserved_keyword("sysid", true), unreserved_keyword("system", true),
    reserved_keyword("table", true), unreserved_keyword("tables", true), type_or_func_keyword("tablesample", true), unreserved_keyword("tablespace", true), unreserved_keyword("temp", true),
    unreserved_keyword("template", true), unreserved_keyword("temporary", true), unreserved_keyword("text", true), reserved_keyword("then", true), unreserved_keyword("ties", true),
    col_name_keyword("time", true), col_name_keyword("timestamp", true), reserved_keyword("to", false), reserved_keyword("trailing", true), unreserved_keyword("transaction", true),
    unreserved_keyword("transform", true), col_name_keyword("treat", true), unreserved_keyword("trigger", true), col_name_keyword("trim", true), reserved_keyword("true", true),
    unreserved_keyword("truncate", true), unreserved_keyword("trusted", true), unreserved_keyword("type", true), unreserved_keyword("types", true), unreserved_keyword("uescape", true),
    unreserved_keyword("unbounded", true), unreserved_keyword("uncommitted", true), unreserved_keyword("unencrypted", true), reserved_keyword("union", false),
    reserved_keyword("unique", true), unreserved_keyword("unknown", true), unreserved_keyword("unlisten", true), unreserved_keyword("unlogged", true), unreserved_keyword("until", true),
    unreserved_keyword("update", true), reserved_keyword("user", true), reserved_keyword("using", true), unreserved_keyword("vacuum", true), unreserved_keyword("valid", true),
    unreserved_keyword("validate", true), unreserved_keyword("validator", true), unreserved_keyword("value", true), col_name_keyword("values", true), col_name_keyword("varchar", true),
    reserved_keyword("variadic", true), unreserved_keyword("varying", false), type_or_func_keyword("verbose", true), unreserved_keyword("version", true), unreserved_keyword("view", true),
    unreserved_keyword("views", true), unreserved_keyword("volatile", true), reserved_keyword("when", true), reserved_keyword("where", false), unreserved_keyword("whitespace", true),
    reserved_keyword("window", false), reserved_keyword("with", false), unreserved_keyword("within", false), unreserved_keyword("without", false), unreserved_keyword("work", true),
    unreserved_keyword("wrapper", true), unreserved_keyword("write", true), unreserved_keyword("xml", true), col_name_keyword("xmlattributes", true), col_name_keyword("xmlconcat", true),
    col_name_keyword("xmlelement", true), col_name_keyword("xmlexists", true), col_name_keyword("xmlforest", true), col_name_keyword("xmlnamespaces", true),
    col_name_keyword("xmlparse", true), col_name_keyword("xmlpi", true), col_name_keyword("xmlroot", true), col_name_keyword("xmlserialize", true), col_name_keyword("xmltable", true),
    unreserved_keyword("year", false), unreserved_keyword("yes", true), unreserved_keyword("zone", true),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_is_sorted_and_complete() {
        assert_eq!(KEYWORDS.len(), 460);
        assert_eq!(keyword_table(PostgresVersion::V18).len(), 494);
        assert!(KEYWORDS.windows(2).all(|w| w[0].word < w[1].word));
        assert_eq!(category("select"), Some(KeywordCategory::Reserved));
        assert_eq!(category("between"), Some(KeywordCategory::ColumnName));
        assert_eq!(category("left"), Some(KeywordCategory::TypeOrFunction));
        assert_eq!(category("abort"), Some(KeywordCategory::Unreserved));
        assert_eq!(category("top"), None);
        assert!(!is_bare_label("year") && is_bare_label("select") && is_bare_label("x"));
    }
}

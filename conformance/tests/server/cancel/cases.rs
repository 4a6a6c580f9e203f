//! Reads the cases in `conformance/cancel`. Their format is described at the top of `endless.txt`.

use redoubt_conformance::project_path;

pub struct Case {
    pub name: String,
    /// The `NodeKind` variant that the case tests.
    pub plan_node_kind: Option<String>,
    /// Text that the EXPLAIN output must contain.
    pub expected_plan_text: Option<String>,
    /// The SET statements to run before the case.
    pub settings: String,
    pub with_clause: String,
    pub sql: CaseSql,
    pub expected_result: Option<String>,
}

pub enum CaseSql {
    /// A query that is run in every kind of statement that consumes rows, such as a cursor.
    Query(String),
    /// A statement that runs unchanged.
    Statement(String),
    /// A query that returns the text of the statement to run.
    GeneratedBy(String),
}

pub fn read_cases(file: &str) -> Vec<Case> {
    let text =
        std::fs::read_to_string(project_path("conformance/cancel").join(file)).expect("the cases are there");
    let lines = Vec::from_iter(text.lines().filter(|line| !line.starts_with('#')));
    let text = lines.join("\n").replace("\n    ", " ");
    text.split("\n\n").map(str::trim).filter(|block| !block.is_empty()).map(parse_case).collect()
}

fn parse_case(block: &str) -> Case {
    let field = |key: &str| {
        block.lines().find_map(|line| Some(line.strip_prefix(key)?.strip_prefix(": ")?.to_owned()))
    };
    let settings = field("set").unwrap_or_default();
    let settings = settings.split(", ").filter(|one| !one.is_empty()).map(|one| format!("SET {one}"));
    let work = field("query")
        .map(CaseSql::Query)
        .or(field("statement").map(CaseSql::Statement))
        .or(field("made by").map(CaseSql::GeneratedBy));
    Case {
        name: field("name").or(field("node")).unwrap_or_else(|| panic!("a case has no name: {block}")),
        plan_node_kind: field("node"),
        expected_plan_text: field("shown"),
        settings: Vec::from_iter(settings).join("; "),
        with_clause: field("with").unwrap_or_default(),
        sql: work.unwrap_or_else(|| panic!("a case has nothing to run: {block}")),
        expected_result: field("answer"),
    }
}

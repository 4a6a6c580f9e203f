//! Generates USING and NATURAL joins over columns of different types, nested and with aliases. The queries refer to a
//! merged column in one clause and to one of its input columns in another.

use super::RandomQueries;

const MAX_DEPTH: usize = 2;
/// The names of the number, string and time columns that every table has.
const SHARED_COLUMNS: [&str; 3] = ["n", "s", "d"];

/// Query templates over `@from`. `@a` and `@b` are columns with the same name, and `@c` is any column.
///
/// The plan determines which of several equal values represents a group, so `@x` shows the output column `x` in a form
/// that is the same for all of them. `@cast` is a type with a modifier that suits `@a`. An aggregate's ties are broken
/// by a concatenation, because PostgreSQL 18 can ignore a key that is only a cast of the `citext` key before it.
#[rustfmt::skip]
const QUERY_TEMPLATES: &[&str] = &[
    "SELECT * FROM @from",
    "SELECT @a || '', @b || '', pg_typeof(@a)::text, @c FROM @from {|WHERE @a = @b|WHERE @b IS NOT NULL}",
    "SELECT @a::@cast || '', coalesce(@a, @b) || '', CASE @a WHEN @b THEN @c END FROM @from",
    "SELECT @x, k FROM (SELECT @a{|::@cast} AS x, count(*) AS k FROM @from GROUP BY {@a|@a|@b|@b, @a|1}) q",
    "SELECT @x, k FROM (SELECT @a AS x, count(*) AS k FROM @from GROUP BY @a, @b HAVING {@a|@b} IS NOT NULL) q",
    "SELECT @x, k, g FROM (SELECT @a AS x, count(*) AS k, grouping({@a|@b}) AS g FROM @from GROUP BY {ROLLUP|CUBE} (@b, @a)) q",
    "SELECT @x FROM (SELECT DISTINCT @a AS x FROM @from ORDER BY {@a|@a|@b|1}) q",
    "SELECT count(*) FROM (SELECT DISTINCT ON (@b) @a FROM @from {|ORDER BY @b, @a}) q",
    "SELECT @a, count(*) OVER (PARTITION BY @b), rank() OVER (ORDER BY @b) FROM @from",
    "SELECT array_agg(@a ORDER BY @b, @a || ''), count(DISTINCT @a), count(DISTINCT @b) FROM @from",
    "SELECT @a, (SELECT count(*) FROM {m1|m3|m4} i WHERE i.@name = @b), (SELECT @a || '') FROM @from",
    "SELECT l.* FROM @from, LATERAL (SELECT @a AS x, @c AS y {|FROM m2 i|UNION ALL SELECT @b, @c|GROUP BY 1, 2}) l",
    "SELECT @x FROM (SELECT @a AS x FROM @from {UNION|UNION ALL|EXCEPT} SELECT i.@name FROM {m1|m2|m4} i) q",
    "SELECT @c AS @name, @a AS x FROM @from ORDER BY 2, 1 {|OFFSET 0}",
    "SELECT ROW(@a, @c)::text, to_jsonb(@a), ARRAY[@a, @b]::text FROM @from",
    "SELECT @row::text FROM @from",
];

/// A FROM item, with the names that are visible in it.
#[derive(Default)]
struct FromItem {
    text: String,
    /// The names of the FROM item's columns. The list may contain duplicates.
    columns: Vec<String>,
    /// The relations that can qualify a column, each with its columns.
    relations: Vec<(String, Vec<String>)>,
}

impl FromItem {
    /// Returns every unambiguous reference to a column with this name.
    fn column_references(&self, name: &str) -> Vec<String> {
        let qualified = self.relations.iter().filter(|(_, columns)| occurs_once(columns, name));
        let qualified = qualified.map(|(relation, _)| format!("{relation}.{name}"));
        // The unqualified name refers to the merged column, so it gets the same weight as all qualified names together.
        let bare = if occurs_once(&self.columns, name) { self.relations.len() } else { 0 };
        qualified.chain(std::iter::repeat_n(name.to_owned(), bare)).collect()
    }
}

fn occurs_once(columns: &[String], name: &str) -> bool {
    columns.iter().filter(|column| *column == name).count() == 1
}

impl RandomQueries {
    /// Returns a query on columns merged by JOIN ... USING, whose rows may be in any order.
    pub(super) fn join_using_query(&mut self) -> String {
        let template = *self.rng.pick(QUERY_TEMPLATES);
        self.fill_merged_query_template(template)
    }

    /// Returns a query on columns merged by JOIN ... USING, whose ORDER BY fully determines the order of its rows.
    pub(super) fn ordered_merged_columns_query(&mut self) -> String {
        self.fill_merged_query_template("SELECT @a {|AS x|AS @name} FROM @from ORDER BY @b {|DESC}, @a::text")
    }

    fn fill_merged_query_template(&mut self, template: &str) -> String {
        let (from, names) = loop {
            let from = self.random_using_join(0);
            let names = Vec::from_iter(
                SHARED_COLUMNS.into_iter().filter(|name| !from.column_references(name).is_empty()),
            );
            if !names.is_empty() {
                break (from, names);
            }
        };
        let (name, other) = (*self.rng.pick(&names), *self.rng.pick(&names));
        let [a, b, c] = [name, name, other].map(|name| self.rng.pick(&from.column_references(name)).clone());
        let (shown, cast) = match name {
            "n" => ("x::float8", "numeric(5, 2)"),
            "s" => ("lower(x::text)", "varchar(5)"),
            _ => ("x::timestamp", "timestamp(0)"),
        };
        // The whole-row value of an unmatched join is a row of NULLs in Redoubt and PostgreSQL 15, but NULL in 18. The
        // outermost join is never unmatched.
        let row = match from.relations.as_slice() {
            [(outermost, _)] => outermost,
            _ => &c,
        };
        let words = [("@from", &*from.text), ("@name", name), ("@cast", cast), ("@row", row), ("@x", shown)];
        let words = words.into_iter().chain([("@a", &*a), ("@b", &*b), ("@c", &*c)]);
        words.fold(self.rng.expand_alternatives(template), |text, (word, value)| text.replace(word, value))
    }

    fn random_using_join(&mut self, depth: usize) -> FromItem {
        let (left, right) =
            (self.random_input_for_join_using(depth + 1), self.random_input_for_join_using(depth + 1));
        let common = Vec::from_iter(left.columns.iter().filter(|name| right.columns.contains(name)).cloned());
        let is_mergeable =
            |name: &String| occurs_once(&left.columns, name) && occurs_once(&right.columns, name);
        let mut merged = Vec::from_iter(common.iter().filter(|name| is_mergeable(name)).cloned());
        let kind = *self.rng.pick(&["INNER", "INNER", "LEFT", "LEFT", "RIGHT", "FULL"]);
        let mut relations = [left.relations.clone(), right.relations.clone()].concat();
        let join = if merged.len() == common.len() && !merged.is_empty() && self.rng.chance(20) {
            format!("NATURAL {kind} JOIN {}", right.text)
        } else if merged.is_empty() || self.rng.chance(10) {
            merged.clear();
            let sides = [&left, &right].map(|side| {
                let mut named = side.column_references("n");
                named.retain(|name| name.contains('.') || !common.contains(name));
                (!named.is_empty()).then(|| self.rng.pick(&named).clone())
            });
            match sides {
                [Some(near), Some(far)] => format!("{kind} JOIN {} ON {near} = {far}", right.text),
                _ => format!("CROSS JOIN {}", right.text),
            }
        } else {
            let kept = self.rng.pick(&merged).clone();
            merged.retain(|name| *name == kept || self.rng.chance(30));
            let mut join = format!("{kind} JOIN {} USING ({})", right.text, merged.join(", "));
            if self.rng.chance(10) {
                let alias = self.next_alias();
                join += &format!(" AS {alias}");
                relations.push((alias, merged.clone()));
            }
            join
        };
        let others = left.columns.into_iter().chain(right.columns).filter(|name| !merged.contains(name));
        let columns = Vec::from_iter(merged.iter().cloned().chain(others));
        let joined = FromItem { text: format!("({} {join})", left.text), columns, relations };
        if self.rng.chance(30) { self.with_alias(joined) } else { joined }
    }

    /// Hides the relations of a FROM item behind an alias. The alias sometimes renames the item's first column too.
    fn with_alias(&mut self, FromItem { mut text, mut columns, .. }: FromItem) -> FromItem {
        let alias = self.next_alias();
        text += &format!(" {alias}");
        if self.rng.chance(10) {
            columns[0] = format!("{alias}_first");
            text += &format!("({})", columns[0]);
        }
        FromItem { text, relations: vec![(alias, columns.clone())], columns }
    }

    fn random_input_for_join_using(&mut self, depth: usize) -> FromItem {
        if depth <= MAX_DEPTH && self.rng.chance(30) {
            return self.random_using_join(depth);
        }
        let number = self.rng.between(1, 6);
        let mut columns = Vec::from(SHARED_COLUMNS.map(String::from));
        let text = if self.rng.chance(35) {
            columns.remove(self.rng.next_below(SHARED_COLUMNS.len()));
            format!("(SELECT {} FROM m{number})", columns.join(", "))
        } else {
            columns.push(format!("own{number}"));
            format!("m{number}")
        };
        self.with_alias(FromItem { text, columns, ..FromItem::default() })
    }
}

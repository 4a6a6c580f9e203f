//! Tests moments that are parameters and variables.

use super::{Session, outcome};
use redoubt_conformance::raw_client::Message;

impl Session {
    /// Sends Parse, with the types left to be inferred.
    fn send_parse(&mut self, name: &str, sql: &str) {
        self.client.send(b'P', format!("{name}\0{sql}\0\0\0").as_bytes());
    }

    /// Binds a prepared statement, describes its portal and runs it.
    fn run_prepared(&mut self, name: &str, values: &[&str]) -> Vec<Message> {
        let mut bind = format!("\0{name}\0\0\0").into_bytes();
        bind.extend(u16::try_from(values.len()).expect("few").to_be_bytes());
        for value in values {
            bind.extend(u32::try_from(value.len()).expect("short").to_be_bytes());
            bind.extend(value.as_bytes());
        }
        bind.extend([0, 0]);
        self.client.send(b'B', &bind);
        self.client.send(b'D', b"P\0");
        self.client.send(b'E', &[0; 5]);
        self.client.send(b'S', &[]);
        self.client.read_until_ready()
    }

    fn run_with_parameters(&mut self, sql: &str, values: &[&str]) -> Result<String, String> {
        self.send_parse("", sql);
        outcome(&self.run_prepared("", values))
    }
}

/// Each statement runs often enough to be cached, with the two moments in turn.
pub(super) fn check_parameters(db: &mut Session, first: &str, second: &str) {
    let query = |moment: &str| format!("SELECT v FROM t FOR SYSTEM_TIME AS OF {moment} WHERE id = 1");
    db.run(&format!(
        "PREPARE by_parameter AS {}; CREATE FUNCTION in_sql(timestamptz) RETURNS SETOF int STABLE LANGUAGE sql AS $${}$$;
         CREATE FUNCTION in_plpgsql(m timestamptz) RETURNS int[] LANGUAGE plpgsql AS $$
         DECLARE a int; b int; c int; r record; cur CURSOR FOR {};
         BEGIN SELECT m AS at INTO r; {} INTO a; EXECUTE '{}' INTO b USING m; OPEN cur; FETCH cur INTO c; CLOSE cur;
         RETURN ARRAY[a, b, c, ({})]; END $$",
        query("$1"), query("$1"), query("m"), query("r.at"), query("$1"), query("m"),
    ));
    let by_setting = query("current_setting('my.moment')::timestamptz");
    db.run(&format!("SET my.moment = '{first}'; PREPARE by_setting AS {by_setting}"));
    for (moment, v) in [(first, "1"), (second, "-1")].repeat(4) {
        db.expect(&format!("EXECUTE by_parameter('{moment}')"), v);
        db.expect(&format!("SET my.moment = '{moment}'; EXECUTE by_setting"), v);
        db.expect(&by_setting, v);
        db.expect(&format!("SELECT * FROM in_sql('{moment}')"), v);
        db.expect(&format!("SELECT in_plpgsql('{moment}')"), &format!("{{{v},{v},{v},{v}}}"));
        assert_eq!(db.run_with_parameters(&query("$1"), &[moment]).as_deref(), Ok(v));
    }
    // Each statement of a transaction releases its moment, so a loop can read more of them than there may be clones.
    db.expect(
        "SELECT sum(v) FROM generate_series(1, 5) n, in_sql(clock_timestamp() - n * interval '1 us') v",
        "0",
    );
    db.expect(
        &format!(
            "SELECT a.v, b.v FROM ({}) a, ({}) b",
            query(&format!("'{first}'")),
            query(&format!("'{second}'"))
        ),
        "1|-1",
    );
}

/// Since `first`, `s.dropped` has been dropped and the columns of `t` have changed. At `second` they were today's.
pub(super) fn check_descriptions(db: &mut Session, first: &str, second: &str) {
    const REMEDY: &str = "Write the moment in the statement's text.";
    let changed = Err(format!(
        "0A000 cached plan must not change result type \
         A table had other columns at this moment than the statement was described with. {REMEDY}"
    ));
    for rest in ["a FROM s.dropped", "gone FROM t"] {
        db.expect_error(&format!("PREPARE early AS SELECT {rest} FOR SYSTEM_TIME AS OF $1"), REMEDY);
    }
    let all = "SELECT * FROM t FOR SYSTEM_TIME AS OF $1 WHERE id = $2";
    db.send_parse("by_bind", all);
    let messages = db.run_prepared("by_bind", &[first, "7"]);
    assert_eq!(outcome(&messages).as_deref(), Ok("7|g7|7"));
    let description = messages.iter().find(|message| message.kind == b'T').expect("a description");
    assert!(String::from_utf8_lossy(&description.body).contains("gone"));
    assert_eq!(outcome(&db.run_prepared("by_bind", &[first, "8"])).as_deref(), Ok("8|g8|8"));
    assert_eq!(outcome(&db.run_prepared("by_bind", &[second, "1"])), changed);

    db.send_parse("by_describe", all);
    db.client.send(b'D', b"Sby_describe\0");
    assert_eq!(outcome(&db.run_prepared("by_describe", &[first, "7"])), changed);
    assert_eq!(outcome(&db.run_prepared("by_describe", &[second, "1"])).as_deref(), Ok("1|-1|"));

    let both = "SELECT a, gone FROM s.dropped FOR SYSTEM_TIME AS OF $3, \
                t FOR SYSTEM_TIME AS OF $1::timestamptz + $4::interval WHERE id = $2";
    assert_eq!(db.run_with_parameters(both, &[first, "7", first, "0"]).as_deref(), Ok("1|g7"));
    for (values, error) in
        [(&[][..], "08P01"), (&[first, "7", first], "08P01"), (&[first, "7", "x", "0"], "22007")]
    {
        assert!(
            db.run_with_parameters(both, values).is_err_and(|found| found.starts_with(error)),
            "{values:?}"
        );
    }
    db.send_parse("", both);
    db.client.send(b'D', b"S\0");
    assert!(outcome(&db.run_prepared("", &[])).is_err_and(|error| error.contains("today's tables")));
    let copy = "CREATE TABLE copy AS SELECT a FROM s.dropped FOR SYSTEM_TIME AS OF $1 WHERE a = $2";
    assert_eq!(db.run_with_parameters(copy, &[first, "1"]).as_deref(), Ok(""));
    db.expect("TABLE copy", "1");
}

//! Bans type and file names that a reader who knows PostgreSQL or Neon would have to decode.

use super::{read_repo_file, tracked_files};

/// Vague words that must not be used as type names. A type's name must say what it holds, such as
/// `PendingNotifications` or `ConnectionError`.
const RETIRED_TYPES: &str = "Accident Answer Answers Asked Asking Bell Claim Door Doorbell Facts Fate Found Headway Heard \
    Held Hold Kept Known Lap Lifeline Made Mending Moment News Noted Occasion Opening Patience Place Placed Planted \
    Question Questions Refusal Refused Remembered Room Said Seat Shown Stretch Stuck Taken Told Trouble Truth Turn \
    Urge Voice Wanted Wants Written";

/// Vague words that must not be used as file names. A file's name must be the usual noun for its job, such as
/// `authentication` or `recovery`.
const RETIRED_FILES: &str = "accidents answer answers bell door edition facts forgetting giving headway lifeline luggage \
    mending moment noting opening planted questions refusal remembered room rot seats shedding stand_ins strangers \
    stretches taking";

fn is_listed(list: &str, name: &str) -> bool {
    list.split_whitespace().any(|listed| listed == name)
}

/// Returns the names of the types that a source file defines.
fn defined_types(code: &str) -> impl Iterator<Item = &str> {
    code.lines().filter_map(|line| {
        let mut words = line.split_whitespace().skip_while(|word| word.starts_with("pub"));
        words.next().filter(|word| ["struct", "enum", "trait", "type"].contains(word))?;
        words.next()?.split(|c: char| !c.is_alphanumeric()).next()
    })
}

#[test]
fn retired_names_do_not_return() {
    assert_eq!(Vec::from_iter(defined_types("pub(crate) struct Said<'a>(u8);\n// a type Room")), ["Said"]);
    let mut found = Vec::new();
    for path in tracked_files("*.rs") {
        let code = read_repo_file(&path);
        let stem =
            path.file_stem().and_then(|stem| stem.to_str()).filter(|stem| is_listed(RETIRED_FILES, stem));
        let types = defined_types(&code).filter(|name| is_listed(RETIRED_TYPES, name));
        found.extend(types.chain(stem).map(|name| format!("{}: {name}", path.display())));
    }
    assert!(found.is_empty(), "use the field's usual word: {found:#?}");
}

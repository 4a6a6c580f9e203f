use super::Generator;

pub const GENERATOR: Generator =
    Generator { name: "changes", cases: 0, run: |_, _, _| Err("not built".into()) };

use super::Generator;

pub const GENERATOR: Generator =
    Generator { name: "interleavings", cases: 0, run: |_, _, _| Err("not built".into()) };

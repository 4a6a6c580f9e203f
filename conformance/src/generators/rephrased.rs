use super::Generator;

pub const GENERATOR: Generator =
    Generator { name: "rephrased", cases: 0, run: |_, _, _| Err("not built".into()) };

//! Tests of the page format and of `apply`, in one binary.

mod compressed_images;
mod copy_and_discard;
mod filters;
mod fuzz_smoke;
mod fuzz_targets;
mod golden;
mod model;
mod random_ops;
mod rejections;
mod seeded;

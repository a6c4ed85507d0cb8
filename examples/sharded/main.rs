//! An ordered key-value store that splits, merges and moves its ranges while it serves. See `README.md`.

fn main() -> std::process::ExitCode {
    quorate_example_sharded::main()
}

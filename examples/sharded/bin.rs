//! The example as a binary, for the tests to start.

fn main() -> std::process::ExitCode {
    quorate_example_sharded::main()
}

//! An API gateway in front of three small services. See `README.md`.

fn main() -> std::process::ExitCode {
    quorate_example_gateway::main()
}

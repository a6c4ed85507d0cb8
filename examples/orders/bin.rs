//! An order service with two read models and a payment worker, killed under load. See `README.md`.

fn main() -> std::process::ExitCode {
    quorate_example_orders::main()
}

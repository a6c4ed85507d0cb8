//! Checks a recorded history against a consistency model or isolation level. See `quorate-check --help`.

fn main() -> std::process::ExitCode {
    quorate_check::cli::main()
}

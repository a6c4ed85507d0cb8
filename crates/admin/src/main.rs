//! The `quorate-admin` program.

fn main() -> std::process::ExitCode {
    quorate_admin::run(std::env::args_os())
}

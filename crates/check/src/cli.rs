//! The `quorate-check` program.

mod operations;
mod options;
mod transactions;

use std::fmt::Display;
use std::io::{Read, Write};
use std::process::ExitCode;
use std::{env, fs, io};

use crate::read::{self, ModelName};
use crate::txn::Workload;
use crate::{AppendList, Counter, Kv, Lock, Queue, Register, Set, Value};
use clap::{CommandFactory, Parser};
use options::{Options, What};

/// Prints a line, ignoring a closed pipe: the exit status still carries the verdict.
macro_rules! say {
    ($($text:tt)*) => {
        {
            use std::io::Write as _;
            let _ = writeln!(std::io::stdout(), $($text)*);
        }
    };
}
use say;

/// Runs the program with this process's arguments and standard streams.
///
/// Returns 0 if the history passed, 1 if it violates the model, and 2 for an unknown verdict or an error.
pub fn main() -> ExitCode {
    // clap would report an invalid argument that precedes `--help`.
    if env::args_os().skip(1).any(|argument| argument == "--help" || argument == "-h") {
        let _ = Options::command().print_help();
        return ExitCode::SUCCESS;
    }
    let options = Options::try_parse().map_err(|error| error.to_string().replacen("error: ", "", 1));
    options.and_then(|options| run(&options)).unwrap_or_else(|message| {
        warn(message.trim_end());
        ExitCode::from(UNKNOWN)
    })
}

fn warn(message: &str) {
    let _ = writeln!(io::stderr(), "quorate-check: {message}");
}

fn run(options: &Options) -> Result<ExitCode, String> {
    let bytes = if options.file.as_os_str() == "-" {
        let mut bytes = Vec::new();
        io::stdin().lock().read_to_end(&mut bytes).map(|_| bytes)
    } else {
        fs::read(&options.file)
    };
    let bytes =
        bytes.map_err(|error| format!("{}: cannot read the history: {error}", options.file.display()))?;
    let failed = |error: &dyn Display| format!("{}: {error}", options.file.display());
    let mut recording = read::parse(&bytes, options.format).map_err(|error| failed(&error))?;
    if let Some(tells) = options.failed_cas {
        recording = recording.failed_cas(tells);
    }
    if let Some(tells) = options.nil_read {
        recording = recording.nil_read(tells);
    }
    let has_initial = matches!(
        options.what,
        What::Model(ModelName::Register | ModelName::CasRegister | ModelName::Kv)
            | What::Transactions(Workload::RwRegister)
    );
    let initial = match &options.initial {
        Some(text) if has_initial => {
            read::value(text, recording.format()).map_err(|error| format!("--initial {text}: {error}"))?
        }
        Some(_) => {
            return Err("--initial applies only to register, cas-register, kv and rw-register".to_owned());
        }
        None => Value::Nil,
    };
    match options.what {
        What::Transactions(workload) => transactions::check(options, &recording, workload, &initial),
        What::Model(name) if recording.has_wide_transactions() => match name {
            ModelName::AppendList => transactions::check(options, &recording, Workload::ListAppend, &initial),
            ModelName::Register | ModelName::CasRegister | ModelName::Kv => {
                transactions::check(options, &recording, Workload::RwRegister, &initial)
            }
            _ => Err(failed(&format!(
                "contains transactions, which model {} does not support; use list-append or rw-register",
                name.name()
            ))),
        },
        What::Model(name) => {
            let recorded = recording.history(name).map_err(|error| failed(&error))?;
            match name {
                ModelName::Register | ModelName::CasRegister => {
                    operations::check(options, &recorded, &Register { initial })
                }
                ModelName::Kv => operations::check(options, &recorded, &Kv { initial }),
                ModelName::Counter => operations::check(options, &recorded, &Counter),
                ModelName::Queue => operations::check(options, &recorded, &Queue),
                ModelName::Set => operations::check(options, &recorded, &Set),
                ModelName::Lock => operations::check(options, &recorded, &Lock),
                ModelName::AppendList => operations::check(options, &recorded, &AppendList),
            }
        }
    }
}

/// Maps the initial value to nil for checkers that assume it. A non-initial nil becomes a word that no file can
/// contain.
fn renamed(value: &Value, is_initial: impl Fn(&Value) -> bool) -> Value {
    match value {
        _ if is_initial(value) => Value::Nil,
        Value::Nil => Value::Word("nil".into()),
        _ => value.clone(),
    }
}

/// `1 operation`, `2 operations`.
fn counted(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// Writes the picture, if one is wanted. False if it can't be written.
fn draw(options: &Options, svg: impl FnOnce() -> String) -> bool {
    let Some(path) = &options.picture else { return true };
    match fs::write(path, svg()) {
        Ok(()) => {
            say!("  picture: {}", path.display());
            true
        }
        Err(error) => {
            warn(&format!("cannot write diagram {}: {error}", path.display()));
            false
        }
    }
}

/// The exit status of a passing history. A failed diagram write changes the status only in this case.
fn held(is_drawn: bool) -> ExitCode {
    if is_drawn { ExitCode::SUCCESS } else { ExitCode::from(UNKNOWN) }
}

const VIOLATED: u8 = 1;
const UNKNOWN: u8 = 2;
const TOLD_MAX: usize = 40;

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
    let arguments: Vec<String> = match env::args_os().skip(1).map(|argument| argument.into_string()).collect()
    {
        Ok(arguments) => arguments,
        Err(argument) => {
            return complain(&format!("the argument {} is not UTF-8", argument.to_string_lossy()));
        }
    };
    if arguments.iter().any(|argument| argument == "--help" || argument == "-h") {
        say!("{}", HELP.trim_end());
        return ExitCode::SUCCESS;
    }
    match Options::read(&arguments).and_then(|options| run(&options)) {
        Ok(code) => code,
        Err(message) => complain(&message),
    }
}

fn complain(message: &str) -> ExitCode {
    warn(message);
    ExitCode::from(UNKNOWN)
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
    let bytes = bytes.map_err(|error| format!("{}: {error}", options.file.display()))?;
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
            _ => Err(failed(&format!("contains transactions, which model {} does not support", name.name()))),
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

const HELP: &str = "\
quorate-check FILE --model MODEL [OPTIONS]

Checks a recorded history against a consistency model or isolation level.
Pass - as FILE to read standard input.

  --model MODEL        register, cas-register, kv, counter, queue, set, lock or append-list;
                       for transactions: list-append or rw-register
  --format FORMAT      edn, jepsen-log, porcupine-kv or json-lines (default: detected)
  --picture OUT.SVG    write a diagram of the history or its counterexample
  --consistency C      linearizable (default) or sequential;
                       for reads and unique writes, also: causal, causal-convergent,
                       causal-memory or session;
                       for transactions: strict-serializable (default), session-serializable,
                       serializable, snapshot-isolation, read-committed or read-uncommitted
  --failed-cas WHAT    meaning of a failed compare-and-set: mismatch (default for jepsen-log)
                       or nothing (default for other formats)
  --nil-read WHAT      meaning of a nil read: absent (default) or nothing, which matches
                       any state, as in Knossos
  --initial VALUE      initial value of a register or entry, in the file's syntax
                       (default: nil); transaction anomalies print it as nil
  --budget N           search states to visit before reporting unknown (default: 10000000)

Exit status:
  0  the history passed
  1  the history violates the model
  2  unknown verdict, invalid input, or a pass whose diagram could not be written
";

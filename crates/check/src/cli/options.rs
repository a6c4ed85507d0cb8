use std::path::PathBuf;
use std::str::FromStr;

use clap::Parser;
use clap::builder::{PossibleValuesParser, TypedValueParser};

use crate::Budget;
use crate::read::{FailedCas, Format, ModelName, NilRead};
use crate::txn::Workload;

/// Checks a recorded history against a consistency model or isolation level.
#[derive(Parser)]
#[command(name = "quorate-check", args_override_self = true, after_help = EXIT_STATUS)]
pub(super) struct Options {
    /// The history file, or - for standard input
    #[arg(value_parser = PathBuf::from_str)]
    pub(super) file: PathBuf,
    /// The object that the history operates on; list-append and rw-register are for transactions
    #[arg(long = "model", value_name = "MODEL", value_parser = one_of(models()))]
    pub(super) what: What,
    /// The file's format [default: detected]
    #[arg(long, value_parser = one_of(Format::ALL.map(|format| (format.name(), format))))]
    pub(super) format: Option<Format>,
    /// Write a diagram of the history or its counterexample
    #[arg(long, value_name = "OUT.SVG", allow_hyphen_values = true, value_parser = PathBuf::from_str)]
    pub(super) picture: Option<PathBuf>,
    /// linearizable (default) or sequential;
    /// for reads and unique writes, also: causal, causal-convergent, causal-memory or session;
    /// for transactions: strict-serializable (default), session-serializable, serializable,
    /// snapshot-isolation, read-committed or read-uncommitted
    #[arg(long, value_name = "LEVEL", verbatim_doc_comment)]
    pub(super) consistency: Option<String>,
    /// What a failed compare-and-set means [default: mismatch for jepsen-log, otherwise nothing]
    #[arg(long, value_name = "MEANING")]
    #[arg(value_parser = one_of([("mismatch", FailedCas::Mismatch), ("nothing", FailedCas::Nothing)]))]
    pub(super) failed_cas: Option<FailedCas>,
    /// What a nil read means; nothing matches any state, as in Knossos [default: absent]
    #[arg(long, value_name = "MEANING")]
    #[arg(value_parser = one_of([("absent", NilRead::Absent), ("nothing", NilRead::Nothing)]))]
    pub(super) nil_read: Option<NilRead>,
    /// The initial value of a register or entry, in the file's syntax; transaction anomalies print it as nil
    /// [default: nil]
    #[arg(long, value_name = "VALUE", allow_hyphen_values = true)]
    pub(super) initial: Option<String>,
    /// Search states to visit before reporting unknown
    #[arg(long, value_name = "N", default_value_t = Budget::default().configurations)]
    budget: u64,
}

#[derive(Clone, Copy)]
pub(super) enum What {
    Model(ModelName),
    Transactions(Workload),
}

impl Options {
    pub(super) fn budget(&self) -> Budget {
        Budget { configurations: self.budget, ..Budget::default() }
    }
}

fn models() -> impl Iterator<Item = (&'static str, What)> {
    ModelName::ALL.into_iter().map(|model| (model.name(), What::Model(model))).chain([
        ("list-append", What::Transactions(Workload::ListAppend)),
        ("rw-register", What::Transactions(Workload::RwRegister)),
    ])
}

/// Parses a name into its value. Deriving `ValueEnum` instead would put clap into the public API of these types.
fn one_of<T: Copy + Send + Sync + 'static>(
    choices: impl IntoIterator<Item = (&'static str, T)>,
) -> impl TypedValueParser<Value = T> {
    let (names, values): (Vec<_>, Vec<_>) = choices.into_iter().unzip();
    PossibleValuesParser::new(names.clone()).map(move |name| {
        values[names.iter().position(|known| *known == name).expect("clap checked the name")]
    })
}

const EXIT_STATUS: &str = "\
Exit status:
  0  the history passed
  1  the history violates the model
  2  unknown verdict, invalid input, or a pass whose diagram could not be written";

use std::path::PathBuf;

use crate::Budget;
use crate::read::{FailedCas, Format, ModelName, NilRead};
use crate::txn::Workload;

/// Parsed command-line options.
pub(super) struct Options {
    pub(super) file: PathBuf,
    pub(super) what: What,
    pub(super) format: Option<Format>,
    pub(super) picture: Option<PathBuf>,
    pub(super) failed_cas: Option<FailedCas>,
    pub(super) nil_read: Option<NilRead>,
    /// Unparsed, because its syntax depends on the file's format.
    pub(super) initial: Option<String>,
    pub(super) consistency: Option<String>,
    pub(super) budget: Budget,
}

#[derive(Clone, Copy)]
pub(super) enum What {
    Model(ModelName),
    Transactions(Workload),
}

impl Options {
    pub(super) fn read(arguments: &[String]) -> Result<Self, String> {
        let mut file = None;
        let mut what = None;
        let mut options = Self {
            file: PathBuf::new(),
            what: What::Transactions(Workload::ListAppend),
            format: None,
            picture: None,
            failed_cas: None,
            nil_read: None,
            initial: None,
            consistency: None,
            budget: Budget::default(),
        };
        let mut arguments = arguments.iter();
        let mut only_files = false;
        while let Some(argument) = arguments.next() {
            if only_files || argument == "-" || !argument.starts_with('-') {
                if file.replace(PathBuf::from(argument)).is_some() {
                    return Err(format!("unexpected argument {argument}; pass exactly one history file"));
                }
                continue;
            }
            if argument == "--" {
                only_files = true;
                continue;
            }
            let (name, inline) = match argument.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (argument.as_str(), None),
            };
            if !OPTIONS.contains(&name) {
                return Err(format!("unknown option {name}; see --help"));
            }
            let value = inline.or_else(|| arguments.next().cloned());
            let value = value.ok_or_else(|| format!("{name} needs a value"))?;
            if name == "--model" {
                what = Some(What::named(&value)?);
            } else {
                options.set(name, &value)?;
            }
        }
        options.file = file.ok_or("missing history file; see --help")?;
        options.what = what.ok_or_else(|| format!("missing model; pass --model {}", models()))?;
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        match name {
            "--format" => {
                let names = Format::ALL.map(Format::name).join(", ");
                let format = Format::named(value);
                self.format =
                    Some(format.ok_or_else(|| format!("unknown format {value}; expected one of {names}"))?);
            }
            "--picture" => self.picture = Some(PathBuf::from(value)),
            "--failed-cas" => {
                self.failed_cas = Some(match value {
                    "mismatch" => FailedCas::Mismatch,
                    "nothing" => FailedCas::Nothing,
                    _ => return Err(format!("--failed-cas must be mismatch or nothing, not {value}")),
                });
            }
            "--nil-read" => {
                self.nil_read = Some(match value {
                    "absent" => NilRead::Absent,
                    "nothing" => NilRead::Nothing,
                    _ => return Err(format!("--nil-read must be absent or nothing, not {value}")),
                });
            }
            "--initial" => self.initial = Some(value.to_owned()),
            "--consistency" => self.consistency = Some(value.to_owned()),
            _ => {
                let number = value.parse();
                let number =
                    number.map_err(|_| format!("--budget must be a non-negative integer, not {value}"))?;
                self.budget.configurations = number;
            }
        }
        Ok(())
    }
}

impl What {
    fn named(name: &str) -> Result<Self, String> {
        match name {
            "list-append" => Ok(Self::Transactions(Workload::ListAppend)),
            "rw-register" => Ok(Self::Transactions(Workload::RwRegister)),
            _ => {
                let model = ModelName::named(name).map(Self::Model);
                model.ok_or_else(|| format!("unknown model {name}; expected one of {}", models()))
            }
        }
    }
}

fn models() -> String {
    ModelName::ALL.map(ModelName::name).join("|") + "|list-append|rw-register"
}

const OPTIONS: [&str; 8] = [
    "--model",
    "--format",
    "--picture",
    "--failed-cas",
    "--nil-read",
    "--initial",
    "--consistency",
    "--budget",
];

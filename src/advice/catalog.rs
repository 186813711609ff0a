//! The types of the catalog, and the built-in files.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::LazyLock;

use defib_engine::action::Action;
use defib_engine::diagnosis::root_cause_context::Situation;
use defib_engine::observation::ErrorClass;
use defib_formats::yaml::YamlErrors;

use crate::commands::PROMPT;
use crate::conditions::Conditions;
use crate::parse;

const FILES: [(&str, &str); 12] = [
    ("jobs.yaml", include_str!("catalog/jobs.yaml")),
    ("function.yaml", include_str!("catalog/function.yaml")),
    ("general.yaml", include_str!("catalog/general.yaml")),
    ("defib.yaml", include_str!("catalog/defib.yaml")),
    ("host.yaml", include_str!("catalog/host.yaml")),
    ("machine.yaml", include_str!("catalog/machine.yaml")),
    ("etcd.yaml", include_str!("catalog/etcd.yaml")),
    ("apiserver.yaml", include_str!("catalog/apiserver.yaml")),
    ("vip.yaml", include_str!("catalog/vip.yaml")),
    ("situations.yaml", include_str!("catalog/situations.yaml")),
    ("restore.yaml", include_str!("catalog/restore.yaml")),
    ("messages.yaml", include_str!("catalog/messages.yaml")),
];

const COMMAND_PLACEHOLDER: &str = "{command}";

static BUILTIN: LazyLock<(Catalog, YamlErrors)> = LazyLock::new(|| {
    let mut catalog = Catalog::default();
    let results = FILES.map(|(name, text)| parse::add_file(&mut catalog, Path::new(name), text, parse::ALL_SECTIONS));
    (catalog, YamlErrors(results.into_iter().filter_map(Result::err).flat_map(|errors| errors.0).collect()))
});

pub(crate) fn builtin() -> &'static Catalog {
    &BUILTIN.0
}

/// Returns the errors in the built-in files. A test asserts that there are none.
pub fn builtin_catalog_errors() -> &'static YamlErrors {
    &BUILTIN.1
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Catalog {
    pub(crate) steps: BTreeMap<String, StepSpec>,
    /// By the name of the finding.
    pub(crate) findings: BTreeMap<&'static str, Vec<StepList>>,
    pub(crate) situations: Vec<(Situation, Placement, Vec<StepList>)>,
    pub(crate) restore: Vec<StepList>,
    pub(crate) messages: Vec<KnownMessage>,
    pub(crate) classes: Vec<(ErrorClass, LogAdvice)>,
    /// An operator's links, by the name of the finding.
    pub(crate) runbooks: BTreeMap<&'static str, String>,
}

impl Catalog {
    /// Returns the steps with their IDs, and the steps for log lines with their problems.
    pub(crate) fn step_specs(&self) -> impl Iterator<Item = (&String, &StepSpec)> {
        let of_messages = self.messages.iter().filter_map(|message| message.advice.as_ref());
        let of_logs = of_messages.chain(self.classes.iter().map(|(_, advice)| advice));
        self.steps.iter().chain(of_logs.map(|advice| (&advice.problem, &advice.step)))
    }
}

/// The IDs of the steps for one case. Of several lists, the first whose conditions hold applies.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StepList {
    pub(crate) conditions: Conditions,
    pub(crate) ids: Vec<String>,
}

/// Where the steps of a situation go among those of the finding. The screen always has room for two steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    First,
    Second,
    /// After the steps that find the log of a process that has exited.
    AfterLogs,
    Instead,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StepKind {
    /// Only prepares the next step.
    Setup,
    Inspect,
    #[default]
    Fix,
    /// Advises undoing a change, possibly among other fixes.
    Revert,
    /// Rebuilds etcd. It is never withheld, and states its cost first.
    Restore,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct StepSpec {
    pub(crate) kind: StepKind,
    /// The commands are those of etcd's installer, which may not be the distribution.
    pub(crate) is_about_etcd: bool,
    /// Left out if a quoted log line names the cause.
    pub(crate) is_for_unknown_cause: bool,
    /// The repairs that do the same. Once one of them has failed, the step is not advised.
    pub(crate) actions: Vec<Action>,
    /// The playbook that the command runs, with all its safety checks.
    pub(crate) playbook: Option<String>,
    pub(crate) wording: Wording,
    /// The first one whose conditions hold replaces `wording`.
    pub(crate) variants: Vec<(Conditions, Variant)>,
}

impl StepSpec {
    pub(crate) fn wordings(&self) -> impl Iterator<Item = &Wording> {
        let of_variants = self.variants.iter().filter_map(|(_, variant)| match variant {
            Variant::Wording(wording) => Some(&**wording),
            Variant::Omit | Variant::Use(_) => None,
        });
        of_variants.chain([&self.wording])
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Variant {
    Omit,
    /// The step with this ID, with its own variants.
    Use(String),
    Wording(Box<Wording>),
}

/// The templates of a step, in the order in which they are shown.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Wording {
    /// What a restore costs.
    pub(crate) cost: Option<String>,
    /// Shown even if the rest is withheld.
    pub(crate) intro: Option<String>,
    pub(crate) text: String,
    pub(crate) command: Option<String>,
    /// Shown even if the command cannot work.
    pub(crate) note: Option<String>,
    pub(crate) needs: Vec<Need>,
    pub(crate) effect: Option<Effect>,
}

impl Wording {
    pub(crate) fn all_text(&self) -> String {
        let parts = [&self.cost, &self.intro, &Some(self.text_with_command()), &self.note];
        Vec::from_iter(parts.into_iter().flatten().map(String::as_str)).join(" ")
    }

    /// Returns `text` with the command, which is at `{command}` or else at the end.
    pub(crate) fn text_with_command(&self) -> String {
        let Some(command) = &self.command else { return self.text.clone() };
        match self.text.split_once(COMMAND_PLACEHOLDER) {
            Some((before, after)) => format!("{before}`{PROMPT}{command}`{after}"),
            None => format!("{}: `{PROMPT}{command}`.", self.text),
        }
    }
}

/// What must work for a step's commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    TalosApi,
    HolderTalosApi,
    AnyTalosApi,
    Apiserver,
    AnyApiserver,
    Etcd,
    AnyEtcd,
    Shell,
    /// The step makes no sense in a cluster of one node.
    Peers,
}

/// What a step does to the finding's node, or to each node in turn if the finding is about the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    StopsApiserver,
    StopsEtcd,
    StopsNode,
    ErasesEtcdData,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct KnownMessage {
    /// Lowercase. Any one of them is enough.
    pub(crate) phrases: Vec<String>,
    pub(crate) class: ErrorClass,
    /// Replaces the advice of the class.
    pub(crate) advice: Option<LogAdvice>,
    pub(crate) runbook: Option<String>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogAdvice {
    /// The words after `The etcd logs on cp1 show`.
    pub(crate) problem: String,
    pub(crate) step: StepSpec,
}

macro_rules! general_steps {
    ($($name:ident $id:literal,)+) => {
        /// The steps that the code refers to, because they belong to no finding.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum GeneralStep {
            $($name,)+
        }

        impl GeneralStep {
            #[cfg(test)]
            pub(crate) const ALL: &[GeneralStep] = &[$(GeneralStep::$name,)+];

            pub(crate) fn id(self) -> &'static str {
                match self {
                    $(GeneralStep::$name => $id,)+
                }
            }
        }
    };
}

general_steps! {
    LookForSharedCause "look-for-shared-cause",
    CheckNetworkPath "check-network-path",
    CheckFailover "check-failover",
    ReleaseVip "release-vip",
    RevertRecentChange "revert-recent-change",
    CheckApi "check-api",
    CheckSqlDatastore "check-sql-datastore",
    RemoveForceNewCluster "remove-force-new-cluster",
    WaitForRepair "wait-for-repair",
    WaitOrCancelRepair "wait-or-cancel-repair",
    KeepQuorum "keep-quorum",
    KeepApiservers "keep-apiservers",
    KeepEtcdData "keep-etcd-data",
    OnlyNodeCost "only-node-cost",
    WithoutTalosApi "without-talos-api",
    WithoutHolderTalosApi "without-holder-talos-api",
    WithoutAnyTalosApi "without-any-talos-api",
    WithoutApiserver "without-apiserver",
    WithoutAnyApiserver "without-any-apiserver",
    WithoutEtcd "without-etcd",
    WithoutAnyEtcd "without-any-etcd",
    WithoutShell "without-shell",
}

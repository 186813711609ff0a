//! The questions of `defib init`: alerts, repairs, node access and the job checks. Each has a flag.

use std::path::{Path, PathBuf};

use clap::ValueEnum;
use defib_config::NotificationReceiverConfig;
use defib_presentation::notify::find_url_error;

use super::super::admin_login_args::AdminLoginArgs;
use super::super::confirmation::prompt;
use super::super::{CliExit, print_error, report_usage_error};

/// Next to the configuration. The URL is a secret, so it has its own file.
const ALERT_URL_FILE: &str = "alert-url";
/// A part of the host name of each service that is recognized. Any other URL is a webhook.
const RECEIVERS_BY_HOST: [(&str, AlertType); 4] = [
    ("ntfy", AlertType::Ntfy),
    ("slack.com", AlertType::Slack),
    ("discord", AlertType::Discord),
    ("logic.azure.com", AlertType::Teams),
];
const MAX_ATTEMPTS: usize = 3;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Answers to the questions")]
pub(super) struct ChoiceArgs {
    /// The URL to send alerts to, or `none`
    #[arg(long, value_name = "URL")]
    alert_url: Option<String>,
    /// The service behind the alert URL (default: recognized by the host name, otherwise webhook)
    #[arg(long, value_name = "TYPE", value_enum, requires = "alert_url")]
    alert_type: Option<AlertType>,
    /// Whether defib runs the recommended repairs
    #[arg(long, value_name = "WHEN", value_enum)]
    repairs: Option<Repairs>,
    /// Whether to set up SSH access to the nodes, which repairs require without Talos
    #[arg(long, value_name = "ANSWER", value_enum)]
    node_access: Option<YesOrNo>,
    /// Whether to add the objects with which the daemon tests tokens, writes, controllers and scheduling
    #[arg(long, value_name = "ANSWER", value_enum)]
    job_checks: Option<YesOrNo>,
    #[command(flatten)]
    pub(super) login: AdminLoginArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AlertType {
    Ntfy,
    Slack,
    Discord,
    Teams,
    Alertmanager,
    Webhook,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub(super) enum Repairs {
    /// Only monitor
    #[default]
    Off,
    /// Wait for an approval
    Ask,
    /// Repair if every safety check passes
    Automatic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum YesOrNo {
    #[value(alias = "y")]
    Yes,
    #[value(alias = "n")]
    No,
}

/// The default is the setup without questions.
#[derive(Debug, Default)]
pub(super) struct SetupChoices {
    alert: Option<(AlertType, String)>,
    pub(super) repairs: Repairs,
    pub(super) installs_node_access: bool,
    /// Allowed besides the recommended ones, whose list never grows.
    pub(super) kube_vip_playbooks: &'static [&'static str],
}

impl ChoiceArgs {
    pub(super) fn has_any_answer(&self) -> bool {
        self.alert_url.is_some() || self.repairs.is_some() || self.node_access.is_some() || self.job_checks.is_some()
    }

    /// Returns whether to add the objects for the job checks.
    pub(super) fn ask_for_job_checks(&self, may_prompt: bool) -> Result<bool, CliExit> {
        let question = "Let defib test tokens and scheduling, with a pod that never runs? [Y/n] ";
        let answer = match self.job_checks {
            None if may_prompt => ask_for_keyword(question, YesOrNo::Yes)?,
            answer => answer.unwrap_or(YesOrNo::No),
        };
        Ok(answer == YesOrNo::Yes)
    }

    pub(super) fn has_asked_for_job_checks(&self) -> bool {
        self.job_checks == Some(YesOrNo::Yes)
    }

    /// Asks what the flags leave open. Unless `may_prompt`, an open question has the answer no.
    pub(super) fn ask(&self, may_prompt: bool, supports_ssh: bool) -> Result<SetupChoices, CliExit> {
        let url = match &self.alert_url {
            Some(url) => {
                parse_alert_url(url).map_err(|reason| report_usage_error(&format!("--alert-url: {reason}")))?
            }
            None if may_prompt => ask_until_valid(
                "Alert URL (ntfy, Slack, Discord, Teams or a webhook; empty for none): ",
                parse_alert_url,
            )?,
            None => None,
        };
        let repairs = match self.repairs {
            None if may_prompt => ask_for_keyword("Repairs: off, ask or automatic? [off] ", Repairs::Off)?,
            repairs => repairs.unwrap_or_default(),
        };
        let node_access = match self.node_access {
            Some(YesOrNo::Yes) if !supports_ssh => {
                return Err(report_usage_error("--node-access applies only to kubeadm, k3s and RKE2"));
            }
            Some(YesOrNo::No) if supports_ssh && repairs != Repairs::Off => {
                return Err(report_usage_error("repairs require node access; use --repairs off"));
            }
            Some(answer) => answer,
            None if supports_ssh && repairs != Repairs::Off => YesOrNo::Yes,
            None if supports_ssh && may_prompt => {
                ask_for_keyword("Let defib read the nodes' services and logs over SSH? [y/N] ", YesOrNo::No)?
            }
            None => YesOrNo::No,
        };
        let alert = url.map(|url| (self.alert_type.unwrap_or_else(|| recognize_service(&url)), url));
        Ok(SetupChoices { alert, repairs, installs_node_access: node_access == YesOrNo::Yes, kube_vip_playbooks: &[] })
    }
}

fn ask_until_valid<T>(question: &str, parse: impl Fn(&str) -> Result<T, String>) -> Result<T, CliExit> {
    for _ in 0..MAX_ATTEMPTS {
        match parse(&prompt(question)) {
            Ok(answer) => return Ok(answer),
            Err(reason) => print_error(&format!("defib: {reason}")),
        }
    }
    Err(report_usage_error("no valid answer; nothing was changed"))
}

fn ask_for_keyword<T: ValueEnum>(question: &str, default: T) -> Result<T, CliExit> {
    let ignore_case = true;
    let parse = |answer: &str| match answer {
        "" => Ok(default.clone()),
        _ => T::from_str(answer, ignore_case).map_err(|_| "that is not one of the answers".to_owned()),
    };
    ask_until_valid(question, parse)
}

fn parse_alert_url(text: &str) -> Result<Option<String>, String> {
    if matches!(text, "" | "none") {
        return Ok(None);
    }
    match find_url_error(&NotificationReceiverConfig::default(), text) {
        Some(_) => Err("expected a URL such as https://ntfy.example/topic".to_owned()),
        None => Ok(Some(text.to_owned())),
    }
}

fn recognize_service(url: &str) -> AlertType {
    let host = url.split('/').nth(2).and_then(|authority| authority.rsplit('@').next()).unwrap_or_default();
    RECEIVERS_BY_HOST.iter().find(|(part, _)| host.contains(part)).map_or(AlertType::Webhook, |(_, kind)| *kind)
}

impl SetupChoices {
    /// Returns the file for the alert URL, and its content.
    pub(super) fn alert_file(&self, config_file: &Path) -> Option<(PathBuf, String)> {
        self.alert.as_ref().map(|(_, url)| (config_file.with_file_name(ALERT_URL_FILE), format!("{url}\n")))
    }

    /// Returns the start of the configuration, up to the first cluster.
    pub(super) fn preamble(&self) -> String {
        let mode = match self.repairs {
            Repairs::Off => {
                "observe                 # read-only; `ask` proposes the playbooks under `arm`, `act` runs them"
            }
            Repairs::Ask => "ask                     # proposes the playbooks under `arm`; `act` runs them",
            Repairs::Automatic => "act                     # runs the playbooks under `arm`; `observe` is read-only",
        };
        let mut lines = vec![
            format!("mode: {mode}"),
            "listen: 127.0.0.1:9870".to_owned(),
            "# canaries: [\"192.0.2.254:53\"]  # an address outside the cluster, used to check defib's own connectivity"
                .to_owned(),
        ];
        if let Some(kind) = self.alert.as_ref().and_then(|(kind, _)| kind.to_possible_value()) {
            let kind = kind.get_name();
            lines.push(format!(
                "notify:\n  - {{ name: alerts, to: {kind}, url-file: {ALERT_URL_FILE}, warnings: \"on\" }}"
            ));
        }
        lines.push("clusters:".to_owned());
        lines.join("\n")
    }

    /// Returns the cluster's keys that allow repairs. In `ask` mode, a window would ask for approvals at night.
    pub(super) fn repair_lines(&self) -> Vec<String> {
        let window = "    defragment-window: { days: [sun], from: \"03:00\", to: \"05:00\" }   # UTC";
        let arm = match self.kube_vip_playbooks {
            [] => "    arm: recommended".to_owned(),
            names => format!("    arm: [recommended, {}]   # kube-vip manages the VIP", names.join(", ")),
        };
        match self.repairs {
            Repairs::Off => Vec::new(),
            Repairs::Ask => vec![arm],
            Repairs::Automatic => vec![arm, window.to_owned()],
        }
    }

    /// Returns the lines of the plan.
    pub(super) fn describe(&self) -> Vec<String> {
        let repairs = match self.repairs {
            Repairs::Off => "  only monitor the cluster",
            Repairs::Ask => "  propose the recommended repairs, and run them after an approval",
            Repairs::Automatic => {
                "  run the recommended repairs automatically (none reboots a node)\n  \
                 defragment etcd if needed, on Sundays from 03:00 to 05:00 UTC"
            }
        };
        let kind = self.alert.as_ref().and_then(|(kind, _)| kind.to_possible_value());
        let alerts =
            kind.map(|kind| format!("  send alerts and warnings to your URL ({}), and a test now", kind.get_name()));
        let of_kube_vip = (self.repairs != Repairs::Off && !self.kube_vip_playbooks.is_empty())
            .then(|| format!("  repair kube-vip likewise ({})", self.kube_vip_playbooks.join(", ")));
        let first = ["When it runs, defib will:".to_owned(), repairs.to_owned()];
        first.into_iter().chain(of_kube_vip).chain(alerts).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_a_service_only_by_the_host() {
        let urls = ["https://ntfy.sh/a", "https://hooks.slack.com/x", "https://ntfy:pw@a.example/discord"];
        assert_eq!(urls.map(recognize_service), [AlertType::Ntfy, AlertType::Slack, AlertType::Webhook]);
    }
}

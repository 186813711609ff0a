//! The real `fence_ipmilan` switches the power of cp3 through OpenIPMI's BMC simulator, which runs on the defib host.

use std::path::Path;
use std::process::{Child, Stdio};

use defib_lab::LabNode::Cp3;

use super::cluster::{KubeadmCluster, TIMEOUT, find_finding};
use super::ssh_repairs::await_verified_runs;
use super::ssh_setup::{edit_config, shell_on_defib_host};
use crate::support::{repair_test_rounds, run_successfully, stdout_and_stderr, wait_until};

/// `ipmi_sim` calls this with `get power` or `set power STATE`. The test applies the states that it appends.
const CHASSIS_SCRIPT: &str =
    r#"case $1 in get) echo "$2:$(tail -n 1 power)" ;; set) [ "$2" != power ] || echo "$3" >> power ;; esac"#;
const BMC_COMMANDS: &str = "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n";
const FENCE: &str = "fence: { agent: fence_ipmilan, options: { ip: 127.0.0.1, lanplus: 1, cipher: 3, username: defib }, \
                     secret-files: { password: bmc-password } }";

struct Bmc<'a> {
    cluster: &'a KubeadmCluster,
    process: Child,
    password: String,
}

impl Bmc<'_> {
    fn start(cluster: &KubeadmCluster) -> Bmc<'_> {
        let write = |name: &str, text: &str| std::fs::write(cluster.home.join(name), text).unwrap();
        let password = run_successfully(shell_on_defib_host(cluster, "openssl rand -hex 8 | tee bmc-password"));
        let password = password.trim().to_owned();
        write("chassis", CHASSIS_SCRIPT);
        write("power", "1\n");
        write("bmc-commands", BMC_COMMANDS);
        write(
            "lan.conf",
            &format!(
                "name \"bmc\"\nset_working_mc 0x20\nstartlan 1\naddr 127.0.0.1 623\npriv_limit admin\n\
                 allowed_auths_admin md5\nguid {password}{password}\nendlan\nchassis_control \"sh chassis\"\n\
                 user 2 true \"defib\" \"{password}\" admin 10 md5\n"
            ),
        );
        let mut command = cluster.command_on_defib_host(Path::new("ipmi_sim"));
        command.args(["-n", "-c", "lan.conf", "-f", "bmc-commands", "-s", "."]).stdin(Stdio::null());
        Bmc { cluster, process: command.spawn().unwrap(), password }
    }

    /// Confirms the playbook, and applies the power states that the BMC receives to the node.
    fn recover(&self, playbook: &str, expected_states: &str) {
        let cluster = self.cluster;
        let file = cluster.home.join("power");
        let states = || std::fs::read_to_string(&file).unwrap().replace('\n', "");
        let before = states();
        let arguments = ["recover", "--playbook", playbook, "--node", "cp3", "--yes", "--skip-wait", "--wait", "2m"];
        let unconfirmed = stdout_and_stderr(&cluster.defib_command(&arguments).output().unwrap());
        assert!(unconfirmed.contains("--confirm cp3") && states() == before, "{unconfirmed}");

        let mut command = cluster.defib_command(&arguments);
        let recover = command.args(["--confirm", "cp3"]).stdout(Stdio::piped()).spawn().unwrap();
        wait_until("the BMC switches the power", TIMEOUT, || states() == format!("{before}{expected_states}"));
        cluster.lab.power_off(Cp3).unwrap();
        cluster.lab.power_on_with_new_boot_time(Cp3).unwrap();
        let screen = stdout_and_stderr(&recover.wait_with_output().unwrap());
        cluster.log(&screen);
        let history = run_successfully(cluster.defib_command(&["history", "--output", "json"]));
        assert!(!screen.contains(&self.password) && !history.contains(&self.password));
    }
}

impl Drop for Bmc<'_> {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

pub(super) fn switch_power_through_bmc(cluster: &KubeadmCluster) {
    let bmc = Bmc::start(cluster);
    let address = format!("address: \"{}\"", Cp3.address());
    edit_config(cluster, |config| config.replace(&address, &format!("{address}, {FENCE}")));
    let repair = |fault: &dyn Fn(), finding: &str, evidence: &str, playbook: &str, states: &str| {
        cluster.with_new_daemon(|daemon| {
            fault();
            cluster.await_report(cluster.defib_command(&["status"]), finding, |report| {
                find_finding(report, finding, "cp3").is_some_and(|finding| finding.to_string().contains(evidence))
            });
            cluster.log(&stdout_and_stderr(&cluster.defib_command(&["status"]).output().unwrap()));
            bmc.recover(playbook, states);
            await_verified_runs(cluster, daemon, &[format!("{playbook} cp3")]);
        });
    };
    let freeze = || cluster.lab.freeze_node(Cp3).unwrap();
    // As after a kernel panic, nothing runs, but the BMC reports that the power is on.
    let halt = || cluster.lab.power_off(Cp3).unwrap();
    let cut_power = || {
        std::fs::write(cluster.home.join("power"), "0\n").unwrap();
        halt();
    };
    let is_on = "fence_ipmilan (ip 127.0.0.1) reports that the power is on";
    for _ in repair_test_rounds() {
        repair(&freeze, "machine-frozen", is_on, "power-cycle-frozen", "01");
        repair(&halt, "machine-unreachable", is_on, "power-cycle-unreachable", "01");
        repair(&cut_power, "machine-powered-off", "fence_ipmilan", "power-on", "1");
    }
}

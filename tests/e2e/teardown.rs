//! A lab leaves nothing behind, not even when it was killed while it came up.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use defib_lab::layout::LAB_NAME_VAR;

use crate::support::{E2eContext, wait_until};

/// Uses its own lab, beside the one that is up.
pub(crate) fn cleans_up_killed_lab_startup(_: &E2eContext) {
    const LAB: &str = "killed";
    let lab = |subcommand: &str| {
        let mut command = Command::new(defib_lab::find_defib_lab_executable().unwrap());
        command.arg(subcommand).env(LAB_NAME_VAR, LAB).stdout(Stdio::null()).stderr(Stdio::null());
        command
    };
    let mut up = lab("up").spawn().unwrap();
    let kubelet = Path::new("/run/defib-lab-killed").join("cp1/kubelet.log");
    wait_until("a kubelet runs", Duration::from_secs(60), || kubelet.exists());
    up.kill().unwrap();
    up.wait().unwrap();
    assert_ne!(leftover_lab_resources(LAB), Vec::<String>::new(), "the killed lab left resources");

    assert!(lab("down").status().unwrap().success());
    assert_eq!(leftover_lab_resources(LAB), Vec::<String>::new(), "`down` removes all resources");
}

/// Lists the files, mounts, cgroups, namespaces and processes of the lab with this `DEFIB_LAB` name.
pub(crate) fn leftover_lab_resources(name: &str) -> Vec<String> {
    let lab = if name.is_empty() { "defib-lab".to_owned() } else { format!("defib-lab-{name}") };
    let run_dir = format!("/run/{lab}/");
    let mounts = std::fs::read_to_string("/proc/mounts").unwrap();
    let mut found: Vec<String> = mounts.lines().filter(|line| line.contains(&run_dir)).map(str::to_owned).collect();
    let hierarchies = std::fs::read_dir("/sys/fs/cgroup").unwrap().flatten().map(|entry| entry.path());
    let cgroups = hierarchies.chain([Path::new("/sys/fs/cgroup").to_owned()]).map(|hierarchy| hierarchy.join(&lab));
    let files = cgroups.chain([Path::new(&run_dir).to_owned()]);
    found.extend(files.filter(|file| file.exists()).map(|file| file.display().to_string()));
    for process in std::fs::read_dir("/proc").unwrap().flatten() {
        let command = std::fs::read(process.path().join("cmdline")).unwrap_or_default();
        let command = String::from_utf8_lossy(&command).replace('\0', " ");
        if command.contains(&run_dir) {
            found.push(command);
        }
    }
    found
}

//! `millstream plugin dev`, in a project whose build copies a compiled plugin.

use std::process::Child;

use guests::{KEEP_ALL, batch_guest};

use super::*;

const MANIFEST: &str = "name = 'f'\nbuild = [['sh', 'src/build.sh']]\nmodule = 'made.wasm'\n\
                        component = 'build/f.wasm'\npipeline = 'pipeline.yaml'\n";

struct Dev {
    dir: TempDir,
    child: Child,
}

impl Dev {
    fn start(args: &[&str]) -> Self {
        let (dir, _) = pipeline_file(&FILTERING.replace("FILTER", "build/f.wasm"));
        write(&dir, "plugin.toml", MANIFEST);
        write(&dir, ".gitignore", "/*.out\n");
        write(&dir, "src/build.sh", format!("cp {FILTER} made.wasm; echo $$ >> builds.out"));
        write(&dir, "cases/a.yaml", case(2));
        write(&dir, "lines", "{\"status\":200}\n{\"status\":404}\n");
        let log = fs::File::create(dir.path().join("dev.log")).expect("it can be written");
        let mut command = Command::new(env!("CARGO_BIN_EXE_millstream"));
        command.args(["plugin", "dev"]).args(args).current_dir(dir.path());
        let child =
            command.stdout(log.try_clone().expect("a handle")).stderr(log).spawn().expect("it starts");
        Self { dir, child }
    }

    fn text(&self, file: &str) -> String {
        fs::read_to_string(self.dir.path().join(file)).expect("it is text")
    }

    fn until_shown(&self, text: &str) {
        assert!(until(|| self.text("dev.log").contains(text)), "{text}: {}", self.text("dev.log"));
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Saves a file as many editors do: by renaming another one.
fn write(dir: &TempDir, file: &str, content: impl AsRef<[u8]>) {
    let path = dir.path().join(file);
    fs::create_dir_all(path.parent().expect("it has a directory")).expect("it can be made");
    fs::write(path.with_extension("tmp"), content).expect("it can be written");
    fs::rename(path.with_extension("tmp"), path).expect("it can be renamed");
}

fn case(number: u32) -> String {
    let records = json!([{"value": {"a": number}}]);
    format!("name: n\nconfig: {{field: a, gte: 2}}\ninput: {records}\noutput: {records}\n")
}

#[test]
fn each_save_shows_the_outputs_and_a_failed_build_ends_nothing() {
    let dev = Dev::start(&[]);
    dev.until_shown("output: {\"a\":2}");
    for ignored in ["src/.build.sh.swp", "src/build.sh~", "node_modules/a/b.js"] {
        write(&dev.dir, ignored, "x");
    }
    write(&dev.dir, "cases/a.yaml", case(3));
    dev.until_shown("output: {\"a\":3}");
    assert_eq!(dev.text("builds.out").lines().count(), 1);
    write(&dev.dir, "src/build.sh", "exit 7");
    dev.until_shown("exit status: 7");
    write(&dev.dir, "src/build.sh", "echo $$ > generated");
    dev.until_shown("generated changes during each build");
}

#[test]
fn saves_during_several_builds_in_a_row_are_all_built() {
    let dev = Dev::start(&[]);
    dev.until_shown("waiting for changes");
    // The script stands in for an editor: it saves itself during five builds.
    let script = "if [ $(wc -l < src/build.sh) -lt 6 ]; then echo >> src/build.sh; else exit 9; fi\n";
    write(&dev.dir, "src/build.sh", script);
    dev.until_shown("exit status: 9");
}

#[test]
fn the_lines_of_a_file_pass_the_plugin_even_if_it_is_too_slow_for_one_call() {
    let dev = Dev::start(&["--input", "lines"]);
    dev.until_shown("some: {\"status\":404}");
    assert!(!dev.text("dev.log").contains(":200}"));
    let slow = format!("(loop $again (br_if $again (i32.gt_u (local.get $count) (i32.const 1)))) {KEEP_ALL}");
    write(&dev.dir, "made.wasm", batch_guest(&slow));
    write(&dev.dir, "src/build.sh", "");
    dev.until_shown("some: {\"status\":200}");
}

#[test]
fn the_latest_records_of_a_topic_pass_the_plugin() {
    let node = Node::start();
    assert!(
        millstream(&["topic", "create", "live", "--partitions", "1", "-b", &node.bootstrap()])
            .status
            .success()
    );
    let producer = producer(&node.bootstrap());
    (500..505).for_each(|status| produce(&producer, "live", &json!({"status": status}).to_string()));
    producer.flush(patience()).expect("everything is acknowledged");
    let dev = Dev::start(&["--topic", "live", "-n", "2", "-b", &node.bootstrap()]);
    dev.until_shown("memory)\n        some: {\"status\":503}\n        some: {\"status\":504}");
}

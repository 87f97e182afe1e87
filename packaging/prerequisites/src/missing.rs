//! Finds the tools that the build scripts of the C libraries would miss. If in doubt, it reports nothing: a wrong
//! report would stop a build that works.

/// Where the crate openssl-sys looks on macOS before it asks pkg-config: Homebrew, pkgsrc and MacPorts.
const MACOS_PREFIXES: [&str; 4] = ["/opt/homebrew", "/usr/local", "/opt/pkg", "/opt/local"];
const HOMEBREW_FORMULAS: [&str; 3] = ["openssl@4", "openssl@3", "openssl@3.0"];

/// A tool, and the packages that have it.
struct Tool {
    name: &'static str,
    debian: &'static str,
    fedora: &'static str,
    /// None if Apple's command line tools have it.
    homebrew: Option<&'static str>,
}

const C: Tool = Tool { name: "a C compiler", debian: "build-essential", fedora: "gcc", homebrew: None };
const CXX: Tool = Tool { name: "a C++ compiler", debian: "g++", fedora: "gcc-c++", homebrew: None };
const MAKE: Tool = Tool { name: "make", debian: "make", fedora: "make", homebrew: None };
const BASH: Tool = Tool { name: "bash", debian: "bash", fedora: "bash", homebrew: Some("bash") };
const PERL: Tool = Tool { name: "perl", debian: "perl", fedora: "perl", homebrew: Some("perl") };
const PKG_CONFIG: Tool = Tool {
    name: "pkg-config",
    debian: "pkg-config",
    fedora: "pkgconf-pkg-config",
    homebrew: Some("pkgconf"),
};
const OPENSSL: Tool = Tool {
    name: "OpenSSL's headers",
    debian: "libssl-dev",
    fedora: "openssl-devel",
    homebrew: Some("openssl@3"),
};

pub(crate) struct Machine<'a> {
    pub(crate) is_cross_build: bool,
    pub(crate) is_macos: bool,
    pub(crate) has_vendored_openssl: bool,
    /// The names of the environment's variables.
    pub(crate) variables: Vec<String>,
    /// Runs a shell command.
    pub(crate) succeeds: &'a dyn Fn(&str) -> bool,
    pub(crate) exists: &'a dyn Fn(&str) -> bool,
}

impl Machine<'_> {
    /// Returns the lines of an error message, or none if nothing is missing.
    pub(crate) fn report(&self) -> Vec<String> {
        let missing = self.missing();
        if missing.is_empty() {
            return Vec::new();
        }
        let list =
            |field: fn(&Tool) -> Option<&'static str>| missing.iter().filter_map(field).collect::<Vec<_>>();
        let mut lines = vec![format!("the build needs {}", list(|tool| Some(tool.name)).join(", "))];
        if !self.is_macos {
            let (debian, fedora) = (list(|tool| Some(tool.debian)), list(|tool| Some(tool.fedora)));
            lines.push(format!("on Debian or Ubuntu, run: sudo apt-get install {}", debian.join(" ")));
            lines.push(format!("on Fedora, run: sudo dnf install {}", fedora.join(" ")));
            return lines;
        }
        let formulas = list(|tool| tool.homebrew);
        if formulas.len() < missing.len() {
            lines.push("run: xcode-select --install".to_owned());
        }
        if !formulas.is_empty() {
            lines.push(format!("run: brew install {}", formulas.join(" ")));
        }
        lines
    }

    fn missing(&self) -> Vec<Tool> {
        let has = |program: &str| (self.succeeds)(&format!("{program} --version"));
        // A cross build has its own compilers and libraries.
        let lacks_compiler = |variable: &str, programs: &[&str]| {
            !self.is_cross_build && !self.sets(variable) && !programs.iter().copied().any(has)
        };
        let lacks_openssl = self.needs_pkg_config()
            && !["pkg-config", "pkgconf"]
                .iter()
                .any(|program| (self.succeeds)(&format!("{program} --exists openssl")));
        // Homebrew's OpenSSL is found without pkg-config.
        let lacks_pkg_config = lacks_openssl && !self.is_macos && !has("pkg-config");
        let has_headers = lacks_pkg_config && (self.exists)("/usr/include/openssl/ssl.h");
        let checks = [
            (C, lacks_compiler("CC", &["cc"])),
            (CXX, lacks_compiler("CXX", &["g++", "clang++", "c++"])),
            (MAKE, !has("make") && !has("gmake")),
            (BASH, !has("bash")),
            (PERL, self.has_vendored_openssl && !self.sets("PERL") && !has("perl")),
            (PKG_CONFIG, lacks_pkg_config),
            (OPENSSL, lacks_openssl && !has_headers),
        ];
        checks.into_iter().filter_map(|(tool, is_missing)| is_missing.then_some(tool)).collect()
    }

    /// True if only the usual pkg-config, with the usual variables, can find OpenSSL.
    fn needs_pkg_config(&self) -> bool {
        let is_unusual = |name: &String| {
            name.contains("PKG_CONFIG") && !["PKG_CONFIG_PATH", "PKG_CONFIG_LIBDIR"].contains(&name.as_str())
        };
        let is_configured = self.sets("OPENSSL_DIR")
            || self.sets("OPENSSL_INCLUDE_DIR")
            || self.variables.iter().any(is_unusual);
        let is_found_otherwise = self.has_vendored_openssl || (self.is_macos && self.has_openssl_of_macos());
        !self.is_cross_build && !is_configured && !is_found_otherwise
    }

    fn has_openssl_of_macos(&self) -> bool {
        let is_in = |prefix: &&str| {
            (self.exists)(&format!("{prefix}/include/openssl"))
                || HOMEBREW_FORMULAS.iter().any(|formula| (self.exists)(&format!("{prefix}/opt/{formula}")))
        };
        let is_elsewhere =
            |formula: &&str| (self.succeeds)(&format!("test -e \"$(brew --prefix {formula})\""));
        MACOS_PREFIXES.iter().any(is_in) || HOMEBREW_FORMULAS.iter().any(is_elsewhere)
    }

    /// True if the variable is set, also in a form such as `HOST_CC` or `CC_<target>`.
    fn sets(&self, variable: &str) -> bool {
        self.variables.iter().any(|name| format!("_{name}_").contains(&format!("_{variable}_")))
    }
}

#[cfg(test)]
mod tests {
    use super::Machine;

    fn empty() -> Machine<'static> {
        Machine {
            is_cross_build: false,
            is_macos: false,
            has_vendored_openssl: false,
            variables: Vec::new(),
            succeeds: &|_| false,
            exists: &|_| false,
        }
    }

    fn with_only_make_and_bash() -> Machine<'static> {
        Machine { succeeds: &|command| command.starts_with("make") || command.starts_with("bash"), ..empty() }
    }

    #[test]
    fn one_command_installs_all_that_is_missing() {
        let expected = [
            "the build needs a C compiler, a C++ compiler, make, bash, pkg-config, OpenSSL's headers",
            "on Debian or Ubuntu, run: sudo apt-get install build-essential g++ make bash pkg-config libssl-dev",
            "on Fedora, run: sudo dnf install gcc gcc-c++ make bash pkgconf-pkg-config openssl-devel",
        ];
        assert_eq!(empty().report(), expected);
        assert!(Machine { succeeds: &|_| true, ..empty() }.report().is_empty());
    }

    #[test]
    fn installed_headers_are_not_reported_with_pkg_config() {
        let succeeds = &|command: &str| !command.starts_with("pkg");
        let machine = Machine { succeeds, exists: &|_| true, ..empty() };
        assert_eq!(machine.report()[0], "the build needs pkg-config");
    }

    #[test]
    fn macos_needs_apples_tools_and_homebrews_openssl() {
        let report = Machine { is_macos: true, ..with_only_make_and_bash() }.report();
        assert_eq!(report[1..], ["run: xcode-select --install", "run: brew install openssl@3"]);
        let succeeds = &|command: &str| !command.starts_with("pkg") && !command.contains("brew");
        let exists = &|path: &str| path == "/opt/homebrew/opt/openssl@3";
        assert!(Machine { is_macos: true, succeeds, exists, ..empty() }.report().is_empty());
    }

    #[test]
    fn tools_that_the_user_has_chosen_are_trusted() {
        assert!(Machine { is_cross_build: true, ..with_only_make_and_bash() }.report().is_empty());
        for variables in [
            ["CC", "CXX", "OPENSSL_DIR"],
            ["HOST_CC", "CXX_x86_64_unknown_linux_gnu", "X86_64_UNKNOWN_LINUX_GNU_OPENSSL_INCLUDE_DIR"],
            ["CC", "CXX", "PKG_CONFIG"],
        ] {
            let machine =
                Machine { variables: variables.map(str::to_owned).into(), ..with_only_make_and_bash() };
            assert!(machine.report().is_empty(), "{variables:?}");
        }
    }

    #[test]
    fn a_vendored_openssl_needs_perl_instead_of_headers() {
        let succeeds = &|command: &str| !command.starts_with('p');
        let machine = Machine { has_vendored_openssl: true, succeeds, ..empty() };
        assert_eq!(machine.report()[0], "the build needs perl");
    }
}

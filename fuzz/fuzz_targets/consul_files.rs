#![no_main]
libfuzzer_sys::fuzz_target!(|input: &[u8]| targets::consul_files::run(input));

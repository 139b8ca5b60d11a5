//! `bixi-sim`, see `simulator::program`.

fn main() {
    simulator::program::main();
}

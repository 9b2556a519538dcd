"""What the fuzzer and the tests of its corpus run, and the inputs that they begin with."""

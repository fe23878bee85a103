package pool

// LockPatience is released.
const LockPatience = 1

const dialPatience = 2

package server

const patience = 1

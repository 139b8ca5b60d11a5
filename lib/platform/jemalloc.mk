# make reads this before jemalloc's own Makefile (MAKEFILES in .cargo/config.toml). That one optimises every source three times,
# with debug information, and Bixi links one of the results. Without this file the program is the same, and takes longer to build.
ifneq ($(wildcard include/jemalloc/jemalloc.sh),)

# Only the position-independent library is linked.
override C_OBJS :=
%.pic.o: CFLAGS += -g0
# These objects only give the names of the symbols.
%.sym.o: CFLAGS += -O0 -g0

endif

package io.pyralog;

import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Runs a test class with {@link PyralogExtension} and the options of {@link Pyralog.Builder}.
 * Classes with equal options share a cluster.
 */
@Target(ElementType.TYPE)
@Retention(RetentionPolicy.RUNTIME)
@Inherited
@ExtendWith(PyralogExtension.class)
public @interface PyralogTest {
  int nodes() default 1;

  /** Such as "orders" or "prices 3 cleanup.policy=compact". They exist before each test. */
  String[] topics() default {};

  /** Such as "workers share.auto.offset.reset=earliest". */
  String[] groups() default {};

  /** Such as "num.partitions=2". */
  String[] settings() default {};

  /** Such as "alice=secret". Spring logs in as the first one. */
  String[] users() default {};

  boolean tls() default false;

  /** Such as "alice --producer --topic orders". */
  String[] acls() default {};

  /** 0 chooses free ports. */
  int port() default 0;

  String containerHost() default "";
}
